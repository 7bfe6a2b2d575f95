package oracle

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"annulus.dev/tests/etcd/servers"
	"github.com/gorilla/websocket"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	"go.etcd.io/etcd/api/v3/v3rpc/rpctypes"
	clientv3 "go.etcd.io/etcd/client/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/encoding/gzip"
	health "google.golang.org/grpc/health/grpc_health_v1"
)

// everyEndpoint returns etcd, the members and the sidecar.
func (p *pair) everyEndpoint() []endpoint { return slices.Concat(p.sides[0], p.sides[1]) }

// Older clients send their whole target as the authority.
func TestAnyAuthorityAndGzipAreAccepted(t *testing.T) {
	value := bytes.Repeat([]byte("compressible "), 50_000)
	for _, endpoint := range newPair(t, 0).everyEndpoint() {
		for _, authority := range []string{"#initially=[127.0.0.1:1;127.0.0.1:2]", "http://127.0.0.1:1", strings.Repeat("127.0.0.1:1,", 40)} {
			connection := must(grpc.NewClient(endpoint.address, grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy(),
				grpc.WithAuthority(authority), grpc.WithDefaultCallOptions(grpc.UseCompressor(gzip.Name))))
			defer connection.Close()
			kv := pb.NewKVClient(connection)
			// Each timeout is a new header. So the tables of HPACK fill, and evict the authority.
			for index := range 150 {
				check(t, callWithin(t, servers.Patience+time.Duration(index)*time.Second, kv))
			}
			put := must(kv.Put(t.Context(), &pb.PutRequest{Key: []byte("k"), Value: value}))
			watch := must(pb.NewWatchClient(connection).Watch(t.Context()))
			check(t, watch.Send(creation(&pb.WatchCreateRequest{Key: []byte("k"), StartRevision: put.Header.Revision})))
			if must(watch.Recv()); !bytes.Equal(must(watch.Recv()).Events[0].Kv.Value, value) {
				t.Errorf("%s has changed the value", endpoint.address)
			}
		}
	}
}

func callWithin(t *testing.T, timeout time.Duration, kv pb.KVClient) error {
	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	_, err := kv.Range(ctx, &pb.RangeRequest{Key: []byte("missing")})
	return err
}

// etcd3gw parses each chunk as one message.
func TestEachChunkOfAJSONWatchIsOneResponse(t *testing.T) {
	p := newPair(t, 0)
	for batch := range 30 {
		p.send(kvTxn, &pb.TxnRequest{Success: puts(100*batch, 100, 200, 0)})
	}
	p.send(kvDelete, &pb.DeleteRangeRequest{Key: []byte("k"), RangeEnd: []byte("l")})
	body := `{"create_request": {"key": "aw==", "range_end": "bA==", "start_revision": 2, "prev_kv": true}}`
	for _, endpoint := range p.everyEndpoint() {
		connection := must(net.Dial("tcp", endpoint.address))
		defer connection.Close()
		check(t, connection.SetDeadline(time.Now().Add(servers.Patience)))
		must(fmt.Fprintf(connection, "POST /v3/watch HTTP/1.1\r\nHost: 127.0.0.1\r\nContent-Length: %d\r\n\r\n%s", len(body), body))
		response := bufio.NewReader(connection)
		for must(response.ReadString('\n')) != "\r\n" {
		}
		for events := 0; events < 6000; {
			chunk := make([]byte, 2+must(strconv.ParseInt(strings.TrimSpace(must(response.ReadString('\n'))), 16, 32)))
			must(io.ReadFull(response, chunk))
			var message object
			if err := json.Unmarshal(chunk, &message); err != nil && len(bytes.TrimSpace(chunk)) > 0 {
				t.Fatalf("%s, after %d events: %v", endpoint.address, events, err)
			}
			events += len(list(child(message, "result"), "events"))
		}
	}
}

// get returns the status and the sorted lines of a probe. etcd lists its checks in any order.
func get(address, target string) string {
	response := must(web.Get("http://" + address + target))
	defer response.Body.Close()
	return fmt.Sprint(response.StatusCode, slices.Sorted(strings.SplitSeq(strings.TrimSpace(string(must(io.ReadAll(response.Body)))), "\n")))
}

func TestProbesAreTheSame(t *testing.T) {
	p := newPair(t, 0)
	for _, endpoint := range p.sides[1] {
		check(t, servers.Until(func() error { return expectPrefix(get(endpoint.address, "/readyz"), "200") }))
		for _, target := range []string{
			"/version", "/health", "/health?serializable=true&exclude=NOSPACE", "/livez", "/livez?verbose", "/livez/serializable_read",
			"/readyz?verbose", "/readyz?verbose&exclude=non_learner", "/readyz?exclude=data_corruption", "/readyz/linearizable_read?verbose=1",
		} {
			p.compare(endpoint.address+target, get(p.sides[0][0].address, target), get(endpoint.address, target))
		}
	}
	for _, endpoint := range p.everyEndpoint() {
		stream := must(health.NewHealthClient(endpoint.connection).Watch(t.Context(), &health.HealthCheckRequest{}))
		if status := must(stream.Recv()).Status; status != health.HealthCheckResponse_SERVING {
			t.Errorf("%s is %v", endpoint.address, status)
		}
	}
}

func expectPrefix(text, prefix string) error {
	if !strings.HasPrefix(text, prefix) {
		return fmt.Errorf("%q does not start with %q", text, prefix)
	}
	return nil
}

func TestAFullKeyspaceHasAnAlarmUntilItHasRoom(t *testing.T) {
	store := servers.ForTest(t)
	addresses := append(store.Addresses(), must(store.StartSidecar()))
	writer := connect(t, clientv3.Config{Endpoints: addresses[:1]})
	check(t, store.Run(0, "keyspaces", "change", "default", "--quota=1MiB"))
	for n, err := 0, error(nil); err != rpctypes.ErrNoSpace; n++ {
		check(t, err)
		_, err = writer.Put(t.Context(), fmt.Sprint("k", n), strings.Repeat("v", 30_000))
	}
	for _, isFull := range []bool{true, false} {
		for _, address := range addresses {
			client := connect(t, clientv3.Config{Endpoints: []string{address}})
			alarms, errors := must(client.AlarmList(t.Context())).Alarms, must(client.Status(t.Context(), address)).Errors
			if strings.Contains(fmt.Sprint(alarms), "NOSPACE") != isFull || strings.Contains(fmt.Sprint(errors), "NOSPACE") != isFull {
				t.Errorf("%s has the alarms %v and the errors %v", address, alarms, errors)
			}
			expected := map[bool]string{true: `503 [{"health":"false","reason":"ALARM NOSPACE"}`, false: "200"}[isFull]
			// This probe reads the member's own replica.
			check(t, servers.Until(func() error { return expectPrefix(get(address, "/health"), expected) }))
			check(t, expectPrefix(get(address, "/health?exclude=NOSPACE"), "200"), expectPrefix(get(address, "/readyz"), "200"))
		}
		must(writer.Delete(t.Context(), "k1", clientv3.WithPrefix()))
	}
}

// exchangeOverWebSocket sends each request after the response to the previous one. It returns these and `more` further responses.
func (p *pair) exchangeOverWebSocket(address, path string, requests []string, more int) (responses []any) {
	socket, _, err := (&websocket.Dialer{}).DialContext(p.Context(), "ws://"+address+"/v3/"+path, nil)
	check(p.T, err)
	defer socket.Close()
	check(p.T, socket.SetReadDeadline(time.Now().Add(servers.Patience)))
	for index := range len(requests) + more {
		if index < len(requests) {
			check(p.T, socket.WriteMessage(websocket.TextMessage, []byte(requests[index])))
		}
		var response object
		check(p.T, socket.ReadJSON(&response))
		responses = append(responses, normalize(child(response, "result")))
	}
	return responses
}

func TestStreamsOverWebSocketAreTheSame(t *testing.T) {
	p := newPair(t, 0)
	p.send(leaseGrant, &pb.LeaseGrantRequest{ID: 1, TTL: longTTL})
	p.send(kvTxn, &pb.TxnRequest{Success: puts(0, 100, 5000, 0)})
	run := func(address string) []any {
		return slices.Concat(
			p.exchangeOverWebSocket(address, "lease/keepalive", []string{`{"ID": 1}`, `{"ID": 2}`}, 0),
			p.exchangeOverWebSocket(address, "watch", []string{
				`{"create_request": {"key": "YQ=="}}`, `{"cancel_request": {}}`,
				`{"create_request": {"key": "aw==", "range_end": "bA==", "start_revision": 2}}`,
			}, 1))
	}
	expected := run(p.sides[0][0].address)
	for _, endpoint := range p.sides[1] {
		p.compare(endpoint.address, expected, run(endpoint.address))
		otherSite := http.Header{"Origin": {"https://other.example"}}
		if _, response, _ := (&websocket.Dialer{}).Dial("ws://"+endpoint.address+"/v3/watch", otherSite); response.StatusCode != 403 {
			t.Errorf("%s has responded to the page of another site with %s", endpoint.address, response.Status)
		}
	}
}
