module annulus.dev/tests/etcd/servers

go 1.26.0
