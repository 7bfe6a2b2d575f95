// Check puts, watches and locks with etcd's Go client, and finds gRPC servers through its resolver.
// The arguments are a URL, a prefix for keys, and with https the folder of the credentials.
//
// go.mod has the newest client, and old.mod has 3.5.0, which sends its whole target as the authority.
package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
	"go.etcd.io/etcd/client/v3/concurrency"
	"go.etcd.io/etcd/client/v3/naming/endpoints"
	"go.etcd.io/etcd/client/v3/naming/resolver"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
)

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	config := clientv3.Config{Endpoints: os.Args[1:2], DialTimeout: 20 * time.Second, RejectOldCluster: true}
	for _, folder := range os.Args[3:] {
		config.TLS = &tls.Config{RootCAs: x509.NewCertPool()}
		config.TLS.RootCAs.AppendCertsFromPEM(must(os.ReadFile(folder + "/ca.crt")))
		config.Username, config.Password = "programs", strings.TrimSpace(string(must(os.ReadFile(folder+"/token"))))
	}
	client := must(clientv3.New(config))
	key, name := os.Args[2]+"/key", os.Args[2]+"/lock"
	events := client.Watch(ctx, key)
	must(client.Put(ctx, key, "one"))
	fmt.Printf("get=%s\nwatch=%s\n", must(client.Get(ctx, key)).Kvs[0].Value, (<-events).Events[0].Kv.Value)

	first := concurrency.NewMutex(must(concurrency.NewSession(client)), name)
	second := concurrency.NewMutex(must(concurrency.NewSession(client)), name)
	check(first.Lock(ctx))
	fmt.Printf("excluded=%t\n", errors.Is(second.TryLock(ctx), concurrency.ErrLocked))
	check(first.Unlock(ctx))
	fmt.Printf("acquired=%t\n", second.Lock(ctx) == nil)

	resolve(ctx, client, os.Args[2][1:]+"/service")
}

// resolve calls a service whose only server is replaced.
func resolve(ctx context.Context, client *clientv3.Client, service string) {
	manager, builder := must(endpoints.NewManager(client, service)), must(resolver.NewBuilder(client))
	//lint:ignore SA1019 The gRPC of the old client has no NewClient.
	connection := must(grpc.Dial("etcd:///"+service, grpc.WithResolvers(builder), grpc.WithTransportCredentials(insecure.NewCredentials())))
	for _, key := range []string{service + "/first", service + "/second"} {
		listener, server, status := must(net.Listen("tcp", "127.0.0.1:0")), grpc.NewServer(), health.NewServer()
		grpc_health_v1.RegisterHealthServer(server, status)
		go server.Serve(listener)
		check(manager.AddEndpoint(ctx, key, endpoints.Endpoint{Addr: listener.Addr().String()}))
		must(grpc_health_v1.NewHealthClient(connection).Check(ctx, &grpc_health_v1.HealthCheckRequest{}, grpc.WaitForReady(true)))
		check(manager.DeleteEndpoint(ctx, key))
		server.GracefulStop()
	}
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}
