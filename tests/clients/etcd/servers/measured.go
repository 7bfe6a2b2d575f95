package servers

import (
	"errors"
	"fmt"
	"path/filepath"
	"strings"
)

// StartMeasured starts three members of the program in ANNULUS_BIN, with the default settings and 128 partitions. It waits until they
// serve batches.
func StartMeasured() (*Store, error) {
	store, err := startThree(128, nil)
	if err != nil {
		return nil, err
	}
	for _, member := range store.Members {
		if err := Until(member.checkBatches); err != nil {
			return nil, errors.Join(err, store.Stop())
		}
	}
	return store, nil
}

func (m *Member) checkBatches() error {
	var ring struct{ Batches bool }
	if err := send("GET", m.Address+"/v1/ring", nil, &ring); err != nil || ring.Batches {
		return err
	}
	return errors.New("the store serves no batches; set ANNULUS_BIN to a newer build")
}

// StartMeasuredEtcd starts an etcd with three members that sync to disk. Their quota is 8 GiB.
func StartMeasuredEtcd(program string) (*Store, error) {
	return start(6, func(store *Store, addresses []string) error {
		var peers []string
		for index, address := range addresses[3:] {
			peers = append(peers, fmt.Sprintf("etcd-%d=http://%s", index+1, address))
		}
		for index, address := range addresses[:3] {
			name, peer, _ := strings.Cut(peers[index], "=")
			err := store.add(name, address, []string{program}, []string{
				"ETCD_NAME=" + name, "ETCD_DATA_DIR=" + filepath.Join(store.folder, name), "ETCD_LOG_LEVEL=error",
				"ETCD_LISTEN_CLIENT_URLS=http://" + address, "ETCD_ADVERTISE_CLIENT_URLS=http://" + address,
				"ETCD_LISTEN_PEER_URLS=" + peer, "ETCD_INITIAL_ADVERTISE_PEER_URLS=" + peer,
				"ETCD_INITIAL_CLUSTER=" + strings.Join(peers, ","), fmt.Sprint("ETCD_QUOTA_BACKEND_BYTES=", 8<<30),
			})
			if err != nil {
				return err
			}
		}
		return nil
	})
}
