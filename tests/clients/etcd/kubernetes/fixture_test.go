package kubernetes

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strconv"
	"sync/atomic"
	"testing"

	"annulus.dev/tests/etcd/servers"
	"github.com/stretchr/testify/require"
	clientv3 "go.etcd.io/etcd/client/v3"
	etcdclient "go.etcd.io/etcd/client/v3/kubernetes"
	"go.uber.org/zap"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/apimachinery/pkg/fields"
	"k8s.io/apimachinery/pkg/labels"
	"k8s.io/apimachinery/pkg/runtime"
	"k8s.io/apimachinery/pkg/runtime/schema"
	"k8s.io/apimachinery/pkg/runtime/serializer"
	"k8s.io/apiserver/pkg/apis/example"
	examplev1 "k8s.io/apiserver/pkg/apis/example/v1"
	"k8s.io/apiserver/pkg/storage"
	"k8s.io/apiserver/pkg/storage/cacher"
	"k8s.io/apiserver/pkg/storage/etcd3"
	suite "k8s.io/apiserver/pkg/storage/testing"
	"k8s.io/apiserver/pkg/storage/value"
	"k8s.io/klog/v2"
	"k8s.io/utils/clock"
)

// valuePrefix starts each stored value. It replaces the encryption of a real API server.
const valuePrefix = "test!"

var pods = schema.GroupResource{Resource: "pods"}

// The tests provoke errors, which the storage would log with whole objects.
func init() { klog.SetSlogLogger(slog.New(slog.DiscardHandler)) }

func emptyPod() runtime.Object  { return &example.Pod{} }
func emptyList() runtime.Object { return &example.PodList{} }

// fixture is the API server's storage layer on a new store, with the callbacks that the tests need.
type fixture struct {
	storage.Interface
	client      *etcdclient.Client
	codec       runtime.Codec
	prefixer    *suite.PrefixTransformer
	transformer replaceable
	ranges      *suite.KVRecorder
	lists       *suite.KubernetesRecorder
	compactions int64
}

// startStore starts a store, which requires TLS and a certificate if ANNULUS_TESTS_TLS is set.
func startStore(t *testing.T) clientv3.Config {
	if os.Getenv("ANNULUS_TESTS_TLS") == "" {
		return clientv3.Config{Endpoints: servers.ForTest(t).Addresses(), Logger: zap.NewNop()}
	}
	folder := t.TempDir()
	store, err := servers.StartSecured(folder)
	require.NoError(t, err)
	store.StopAfter(t)
	certificate, err := tls.LoadX509KeyPair(folder+"/user-programs.crt", folder+"/user-programs.key")
	require.NoError(t, err)
	authority, err := os.ReadFile(folder + "/ca.crt")
	require.NoError(t, err)
	config := &tls.Config{RootCAs: x509.NewCertPool(), Certificates: []tls.Certificate{certificate}}
	require.True(t, config.RootCAs.AppendCertsFromPEM(authority))
	return clientv3.Config{Endpoints: store.Addresses(), TLS: config, Logger: zap.NewNop()}
}

func newFixture(t *testing.T) *fixture {
	scheme := runtime.NewScheme()
	metav1.AddToGroupVersion(scheme, metav1.SchemeGroupVersion)
	require.NoError(t, errors.Join(example.AddToScheme(scheme), examplev1.AddToScheme(scheme)))
	client, err := etcdclient.New(startStore(t))
	require.NoError(t, err)
	t.Cleanup(func() { client.Close() })
	f := &fixture{
		client:   client,
		codec:    serializer.NewCodecFactory(scheme).LegacyCodec(examplev1.SchemeGroupVersion),
		prefixer: suite.NewPrefixTransformer([]byte(valuePrefix), false),
		ranges:   suite.NewKVRecorder(client.KV),
		lists:    suite.NewKubernetesRecorder(client.Kubernetes),
	}
	client.KV, client.Kubernetes = f.ranges, f.lists
	f.transformer.replace(f.prefixer)
	compactor := etcd3.NewCompactor(client.Client, 0, clock.RealClock{}, nil)
	t.Cleanup(compactor.Stop)
	leases, versioner := etcd3.NewDefaultLeaseManagerConfig(), storage.APIObjectVersioner{}
	leases.ReuseDurationSeconds = 1
	decoder := etcd3.NewDefaultDecoder(f.codec, versioner)
	store := etcd3.New(client, compactor, f.codec, emptyPod, emptyList, "", "/pods", pods, &f.transformer, leases, decoder, versioner)
	t.Cleanup(store.Close)
	f.Interface = store
	return f
}

// cached returns the storage behind the API server's watch cache.
func (f *fixture) cached(t *testing.T) storage.Interface {
	cache, err := cacher.NewCacherFromConfig(cacher.Config{
		Storage: f.Interface, Versioner: f.Versioner(), Codec: f.codec, Clock: clock.RealClock{},
		GroupResource: pods, ResourcePrefix: "/pods", NewFunc: emptyPod, NewListFunc: emptyList,
		EventsHistoryWindow: cacher.DefaultEventFreshDuration,
		KeyFunc:             func(pod runtime.Object) (string, error) { return storage.NamespaceKeyFunc("/pods", pod) },
		GetAttrsFunc: func(pod runtime.Object) (labels.Set, fields.Set, error) {
			return storage.DefaultNamespaceScopedAttr(pod)
		},
	})
	require.NoError(t, err)
	t.Cleanup(cache.Stop)
	require.NoError(t, cache.Wait(t.Context()))
	delegator := cacher.NewCacheDelegator(cache, f.Interface)
	t.Cleanup(delegator.Stop)
	return delegator
}

func (f *fixture) UpdatePrefixTransformer(modify suite.PrefixTransformerModifier) func() {
	prefixer := *f.prefixer
	return f.transformer.replace(modify(&prefixer))
}

func (f *fixture) CorruptTransformer() func() {
	return f.transformer.replace(etcd3.WithCorruptObjErrorHandlingTransformer(unreadable{f.prefixer}))
}

func (f *fixture) checkKey(ctx context.Context, t *testing.T, key string) {
	response, err := f.client.KV.Get(ctx, key)
	require.NoError(t, err)
	require.Len(t, response.Kvs, 1)
	var pod example.Pod
	require.NoError(t, runtime.DecodeInto(f.codec, response.Kvs[0].Value[len(valuePrefix):], &pod))
	require.Empty(t, pod.ResourceVersion+pod.GetSelfLink())
}

// checkCalls checks the cost of a list. The API server doubles the size of each further page, up to 10,000 objects.
func (f *fixture) checkCalls(t *testing.T, pageSize, objects uint64) {
	pages := uint64(1)
	for read := uint64(1); pageSize > 0 && read < objects; pages++ {
		read += min(pageSize<<pages, 10_000)
	}
	require.Equal(t, objects, f.prefixer.GetReadsAndReset(), "decoded objects")
	require.Equal(t, pages, f.ranges.GetReadsAndReset(), "ranges")
}

func (f *fixture) raiseRevision(ctx context.Context, t *testing.T) {
	_, err := f.client.KV.Put(ctx, "unrelated", "")
	require.NoError(t, err)
}

func (f *fixture) compact(ctx context.Context, t *testing.T, version string) {
	revision, err := strconv.ParseInt(version, 10, 64)
	require.NoError(t, err)
	f.compactions, _, _, err = etcd3.Compact(ctx, f.client.Client, f.compactions, revision)
	require.NoError(t, err)
	require.NoError(t, servers.Until(func() error {
		if seen := f.CompactRevision(); seen != revision {
			return fmt.Errorf("the storage has seen the compaction of %d, not of %d", seen, revision)
		}
		return nil
	}))
}

func (f *fixture) keys(ctx context.Context) (keys []string, err error) {
	response, err := f.client.KV.Get(ctx, "/pods/", clientv3.WithPrefix(), clientv3.WithKeysOnly())
	if err != nil {
		return nil, err
	}
	for _, item := range response.Kvs {
		keys = append(keys, string(item.Key))
	}
	return keys, nil
}

// replaceable is a transformer that a test can replace while the storage runs.
type replaceable struct {
	current atomic.Pointer[value.Transformer]
}

func (r *replaceable) replace(next value.Transformer) (undo func()) {
	previous := r.current.Swap(&next)
	return func() { r.current.Store(previous) }
}

func (r *replaceable) TransformFromStorage(ctx context.Context, data []byte, key value.Context) ([]byte, bool, error) {
	return (*r.current.Load()).TransformFromStorage(ctx, data, key)
}

func (r *replaceable) TransformToStorage(ctx context.Context, data []byte, key value.Context) ([]byte, error) {
	return (*r.current.Load()).TransformToStorage(ctx, data, key)
}

type unreadable struct{ value.Transformer }

func (unreadable) TransformFromStorage(context.Context, []byte, value.Context) ([]byte, bool, error) {
	return nil, false, errors.New("bits flipped")
}
