module annulus.dev/tests/etcd/servers

go 1.27.0
