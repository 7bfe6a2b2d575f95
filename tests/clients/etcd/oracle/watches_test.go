package oracle

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"annulus.dev/tests/etcd/servers"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
)

// allWatches is the id in the response to a progress request.
const allWatches = -1

// watches is one watch stream on both sides. The servers may batch events differently, so the test compares the events of each watch.
type watches struct {
	*pair
	call   call
	active map[int64]*pb.WatchCreateRequest
	logs   [2]watchLog
}

// watchLog has what one side has sent.
type watchLog struct {
	// Responses that create or cancel a watch.
	controls []object
	events   map[int64][]any
	// For each watch, the revision up to which the server has claimed to have sent all events.
	complete map[int64]int64
	// The revision at the creation of each watch. The header of older events has at least this one.
	created map[int64]int64
}

func creation(r *pb.WatchCreateRequest) *pb.WatchRequest {
	return &pb.WatchRequest{RequestUnion: &pb.WatchRequest_CreateRequest{CreateRequest: r}}
}

func (p *pair) watch(via route, first *pb.WatchCreateRequest) *watches {
	w := &watches{pair: p, call: p.start(via, watchStream, creation(first)), active: map[int64]*pb.WatchCreateRequest{}}
	for side := range w.logs {
		w.logs[side] = watchLog{events: map[int64][]any{}, complete: map[int64]int64{}, created: map[int64]int64{}}
	}
	w.awaitCreation(first)
	return w
}

func (w *watches) isJSON() bool { return w.call.sides[0].stream == nil }

func (w *watches) ids() []int64 { return slices.Sorted(maps.Keys(w.active)) }

func (w *watches) request(r *pb.WatchRequest, sides ...int) {
	for _, side := range sides {
		if err := w.call.sides[side].stream.SendMsg(r); err != nil {
			w.Fatalf("%s\nsending %v to side %d: %v", w.call.description, r, side, err)
		}
	}
}

func (w *watches) add(r *pb.WatchCreateRequest) {
	w.request(creation(r), 0, 1)
	w.awaitCreation(r)
}

func (w *watches) awaitCreation(r *pb.WatchCreateRequest) {
	created := w.control(fmt.Sprint("creating the watch ", r))
	switch id := number(created, "watch_id"); {
	case created["canceled"] == true:
		w.outcomes["watch rejected"]++
	case r.StartRevision != 0 && r.StartRevision < w.compacted:
		w.outcomes["watch compacted"]++
		w.control(fmt.Sprint("the compacted watch ", r))
		// etcd ignores progress requests until the client has cancelled this watch.
		if !w.isJSON() {
			w.cancel(id)
		}
	default:
		w.active[id] = r
	}
}

// cancel ends a watch. The caller must first settle its events.
func (w *watches) cancel(id int64) {
	w.request(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_CancelRequest{CancelRequest: &pb.WatchCancelRequest{WatchId: id}}}, 0, 1)
	w.control(fmt.Sprint("cancelling the watch ", id))
	delete(w.active, id)
}

// control compares the next responses that create or cancel a watch.
func (w *watches) control(description string) object {
	var responses [2]object
	for side := range w.logs {
		log := &w.logs[side]
		w.readUntil(side, description, func() bool { return len(log.controls) > 0 }, func() {})
		responses[side], log.controls = log.controls[0], log.controls[1:]
	}
	w.compare(description, responses[0], responses[1])
	return responses[0]
}

func (w *watches) readUntil(side int, description string, done func() bool, whenIdle func()) {
	for deadline := time.After(servers.Patience); !done(); {
		select {
		case response := <-w.call.sides[side].responses:
			w.record(side, normalize(response))
		case <-time.After(20 * time.Millisecond):
			whenIdle()
		case <-deadline:
			w.Fatalf("%s: no response from side %d at revision %d, with the watches %v", description, side, w.revision, w.active)
		}
	}
}

// record also checks that no revision is split, and that no progress is reported before its events.
func (w *watches) record(side int, response object) {
	log, id, events := &w.logs[side], number(response, "watch_id"), list(response, "events")
	switch {
	case response["header"] == nil:
		w.Fatalf("%s\nside %d has ended the stream: %v", w.call.description, side, response)
	case response["created"] == true || response["canceled"] == true:
		log.controls = append(log.controls, response)
		delete(log.complete, id)
		log.created[id] = revisionOf(response)
	case len(events) == 0:
		log.complete[id] = max(log.complete[id], revisionOf(response))
	default:
		first, last := eventRevision(events[0]), eventRevision(events[len(events)-1])
		isFragment := response["fragment"] == true
		if w.active[id] == nil || first <= log.complete[id] || max(last, log.created[id]) > revisionOf(response) || isFragment && !w.active[id].Fragment {
			w.Fatalf("side %d, watch %v: unexpected after revision %d: %.1000s", side, w.active[id], log.complete[id], fmt.Sprint(response))
		}
		log.events[id] = append(log.events[id], events...)
		if !isFragment {
			log.complete[id] = last
		}
	}
}

func eventRevision(event any) int64 { return number(child(event.(object), "kv"), "mod_revision") }

// settle waits until both sides have sent the events of all earlier requests, and compares them.
func (w *watches) settle() {
	if len(w.active) == 0 {
		return
	}
	// The new revision distinguishes the next progress response from earlier ones.
	w.send(kvPut, &pb.PutRequest{Key: []byte("c")})
	for _, id := range w.ids() {
		for w.revision < w.active[id].StartRevision {
			w.send(kvPut, &pb.PutRequest{Key: []byte("c")})
		}
	}
	id, revision := int64(allWatches), w.revision
	if w.isJSON() {
		id = w.ids()[0]
		revision = w.causeEvent(w.active[id])
	}
	for side := range w.logs {
		w.readUntil(side, "awaiting events", func() bool { return w.logs[side].complete[id] >= revision }, func() {
			// etcd drops a progress request while a watch lags.
			if !w.isJSON() {
				w.request(&pb.WatchRequest{RequestUnion: &pb.WatchRequest_ProgressRequest{ProgressRequest: &pb.WatchProgressRequest{}}}, side)
			}
		})
	}
	for _, id := range w.ids() {
		w.compare(fmt.Sprintf("events of the watch %v, compacted %d", w.active[id], w.compacted), w.logs[0].events[id], w.logs[1].events[id])
		w.outcomes["events"] += len(w.logs[0].events[id])
	}
	w.compare("further responses of "+w.call.description, fmt.Sprint(w.logs[0].controls), fmt.Sprint(w.logs[1].controls))
	clear(w.logs[0].events)
	clear(w.logs[1].events)
}

// causeEvent replaces a progress request, which etcd can't read after it has started a response in HTTP/1.1.
// It returns the revision of the watch's last event, or 0 if the filters remove all events.
func (w *watches) causeEvent(r *pb.WatchCreateRequest) int64 {
	key := []byte(max(string(r.Key), "\x00"))
	w.send(kvPut, &pb.PutRequest{Key: key})
	if slices.Contains(r.Filters, pb.WatchCreateRequest_NOPUT) {
		if slices.Contains(r.Filters, pb.WatchCreateRequest_NODELETE) {
			return 0
		}
		w.send(kvDelete, &pb.DeleteRangeRequest{Key: key})
	}
	return w.revision
}
