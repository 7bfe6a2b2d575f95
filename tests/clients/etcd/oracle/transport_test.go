package oracle

import (
	"context"
	"encoding/json"
	"io"
	"net/http"
	"reflect"
	"strings"

	"github.com/gogo/protobuf/jsonpb"
	"github.com/gogo/protobuf/proto"
	pb "go.etcd.io/etcd/api/v3/etcdserverpb"
	election "go.etcd.io/etcd/server/v3/etcdserver/api/v3election/v3electionpb"
	lock "go.etcd.io/etcd/server/v3/etcdserver/api/v3lock/v3lockpb"
	"google.golang.org/grpc"
	"google.golang.org/grpc/status"
)

// method is a call with its paths in both protocols.
type method struct {
	grpc, json string
	response   proto.Message
}

var (
	kvRange     = method{"/etcdserverpb.KV/Range", "kv/range", &pb.RangeResponse{}}
	kvPut       = method{"/etcdserverpb.KV/Put", "kv/put", &pb.PutResponse{}}
	kvDelete    = method{"/etcdserverpb.KV/DeleteRange", "kv/deleterange", &pb.DeleteRangeResponse{}}
	kvTxn       = method{"/etcdserverpb.KV/Txn", "kv/txn", &pb.TxnResponse{}}
	kvCompact   = method{"/etcdserverpb.KV/Compact", "kv/compaction", &pb.CompactionResponse{}}
	watchStream = method{"/etcdserverpb.Watch/Watch", "watch", &pb.WatchResponse{}}
	leaseGrant  = method{"/etcdserverpb.Lease/LeaseGrant", "lease/grant", &pb.LeaseGrantResponse{}}
	leaseRevoke = method{"/etcdserverpb.Lease/LeaseRevoke", "lease/revoke", &pb.LeaseRevokeResponse{}}
	leaseRenew  = method{"/etcdserverpb.Lease/LeaseKeepAlive", "lease/keepalive", &pb.LeaseKeepAliveResponse{}}
	leaseTime   = method{"/etcdserverpb.Lease/LeaseTimeToLive", "lease/timetolive", &pb.LeaseTimeToLiveResponse{}}
	leaseList   = method{"/etcdserverpb.Lease/LeaseLeases", "lease/leases", &pb.LeaseLeasesResponse{}}
	alarm       = method{"/etcdserverpb.Maintenance/Alarm", "maintenance/alarm", &pb.AlarmResponse{}}
	logIn       = method{"/etcdserverpb.Auth/Authenticate", "auth/authenticate", &pb.AuthenticateResponse{}}
	lockAcquire = method{"/v3lockpb.Lock/Lock", "lock/lock", &lock.LockResponse{}}
	lockRelease = method{"/v3lockpb.Lock/Unlock", "lock/unlock", &lock.UnlockResponse{}}
	campaign    = method{"/v3electionpb.Election/Campaign", "election/campaign", &election.CampaignResponse{}}
	proclaim    = method{"/v3electionpb.Election/Proclaim", "election/proclaim", &election.ProclaimResponse{}}
	leader      = method{"/v3electionpb.Election/Leader", "election/leader", &election.LeaderResponse{}}
	observe     = method{"/v3electionpb.Election/Observe", "election/observe", &election.LeaderResponse{}}
	resign      = method{"/v3electionpb.Election/Resign", "election/resign", &election.ResignResponse{}}
)

var web = http.Client{Transport: &http.Transport{}}

// route selects the member and the encoding of a call.
type route struct {
	member                                 int
	json, camelCase, enumNumbers, defaults bool
}

// endpoint is a connection to one member.
type endpoint struct {
	address    string
	connection *grpc.ClientConn
}

// exchange is a running call. A failure is its last response.
type exchange struct {
	responses chan object
	// Only gRPC has a stream for further requests.
	stream grpc.ClientStream
	close  context.CancelFunc
}

func (e endpoint) open(ctx context.Context, via route, m method, request proto.Message) *exchange {
	if via.json {
		encoder := jsonpb.Marshaler{OrigName: !via.camelCase, EnumsAsInts: via.enumNumbers, EmitDefaults: via.defaults}
		return e.post(ctx, m.json, must(encoder.MarshalToString(request)))
	}
	ctx, cancel := context.WithCancel(ctx)
	kind := grpc.StreamDesc{ServerStreams: true, ClientStreams: m == watchStream}
	stream := must(e.connection.NewStream(ctx, &kind, m.grpc, grpc.MaxCallRecvMsgSize(1<<30)))
	// RecvMsg returns the reason of a failure.
	_ = stream.SendMsg(request)
	return &exchange{stream: stream, close: cancel, responses: receiveAll(ctx, func() (response object, err error) {
		message := reflect.New(reflect.TypeOf(m.response).Elem()).Interface().(proto.Message)
		if err := stream.RecvMsg(message); err != nil {
			return nil, err
		}
		err = json.Unmarshal([]byte(must((&jsonpb.Marshaler{OrigName: true}).MarshalToString(message))), &response)
		return response, err
	})}
}

// post keeps the JSON as the server has sent it, so that spellings, types and omitted fields are compared too.
func (e endpoint) post(ctx context.Context, path, body string) *exchange {
	ctx, cancel := context.WithCancel(ctx)
	request := must(http.NewRequestWithContext(ctx, "POST", "http://"+e.address+"/v3/"+path, strings.NewReader(body)))
	var head *http.Response
	var decoder *json.Decoder
	return &exchange{close: cancel, responses: receiveAll(ctx, func() (response object, err error) {
		if head == nil {
			if head, err = web.Do(request); err != nil {
				return nil, err
			}
			decoder = json.NewDecoder(head.Body)
		}
		if err := decoder.Decode(&response); err != nil {
			head.Body.Close()
			return nil, err
		}
		if result := child(response, "result"); result != nil && len(response) == 1 {
			response, result["in result"] = result, true
		}
		response["HTTP status"] = head.StatusCode
		return response, nil
	})}
}

func receiveAll(ctx context.Context, receive func() (object, error)) chan object {
	responses := make(chan object, 4096)
	go func() {
		defer close(responses)
		for {
			response, err := receive()
			if err == io.EOF || ctx.Err() != nil {
				return
			}
			if err != nil {
				responses <- object{"code": int(status.Code(err)), "message": status.Convert(err).Message()}
				return
			}
			responses <- response
		}
	}()
	return responses
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
