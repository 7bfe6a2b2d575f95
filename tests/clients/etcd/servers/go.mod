module annulus.dev/tests/clients/etcd/servers

go 1.27.0
