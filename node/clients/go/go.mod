module annulus.dev/client

go 1.27
