package annulus

import (
	"crypto/sha256"
	"encoding/binary"
	"encoding/json"
	"math/bits"
	"net/http"
	"slices"
	"strconv"
)

// ring has the members of a store, and the replicas of each partition.
type ring struct {
	cluster string
	epoch   uint64
	// isRelayed is whether a sidecar has sent the ring. The ring then has no addresses, because all requests must go through the sidecar.
	isRelayed bool
	// hasBatches is whether all members serve batches.
	hasBatches bool
	// addresses are those that the members advertise.
	addresses []string
	// members has the address for each id.
	members map[string]string
	// replicas has the addresses of each partition, with the leader first.
	replicas [][]string
}

// wireRing is the response to `GET /v1/ring`.
type wireRing struct {
	Cluster string `json:"cluster"`
	Epoch   uint64 `json:"epoch"`
	Batches bool   `json:"batches"`
	Members []struct {
		ID      string `json:"id"`
		Address string `json:"client_address"`
	} `json:"members"`
	Assignments []struct {
		Replicas []string `json:"replicas"`
		Leader   string   `json:"leader"`
	} `json:"assignments"`
}

// readRing returns nil if the response is not a ring.
func readRing(answer *response) *ring {
	var wire wireRing
	if answer.status != http.StatusOK || json.Unmarshal(answer.body, &wire) != nil {
		return nil
	}
	if !isHeaderText(wire.Cluster) || bits.OnesCount(uint(len(wire.Assignments))) != 1 {
		return nil
	}
	read := &ring{cluster: wire.Cluster, epoch: wire.Epoch, hasBatches: wire.Batches, members: make(map[string]string)}
	if read.isRelayed = len(answer.header.Values("Annulus-Relay")) > 0; read.isRelayed {
		return read
	}
	for _, member := range wire.Members {
		if isAddress(member.Address) {
			read.members[member.ID], read.addresses = member.Address, appendNew(read.addresses, member.Address)
		}
	}
	read.replicas = make([][]string, len(wire.Assignments))
	for partition, assignment := range wire.Assignments {
		for _, id := range append([]string{assignment.Leader}, assignment.Replicas...) {
			if address, isKnown := read.members[id]; isKnown {
				read.replicas[partition] = appendNew(read.replicas[partition], address)
			}
		}
	}
	return read
}

func appendNew(addresses []string, address string) []string {
	if slices.Contains(addresses, address) {
		return addresses
	}
	return append(addresses, address)
}

// partitionOf returns the top bits of the key's hash. The number of partitions is a power of two.
func partitionOf(key string, partitions int) int {
	hash := sha256.Sum256([]byte(key))
	return int(binary.BigEndian.Uint64(hash[:]) >> (64 - bits.TrailingZeros(uint(partitions))))
}

// replicasOf returns the addresses of a key's replicas, with the leader first. There are none without a ring or a key.
func (r *ring) replicasOf(key string) []string {
	if r == nil || r.isRelayed || key == "" {
		return nil
	}
	return r.replicas[partitionOf(key, len(r.replicas))]
}

// noteLeader learns the leader of a key from a response. A member names the leader unless it is the leader itself.
func (r *ring) noteLeader(key, responder string, answer *response) {
	replicas := r.replicasOf(key)
	if len(replicas) == 0 {
		return
	}
	leader := responder
	if id := answer.header.Get("Annulus-Leader"); id != "" {
		leader = r.members[id]
	} else if answer.status >= 300 {
		return
	}
	if index := slices.Index(replicas, leader); index > 0 {
		replicas[0], replicas[index] = leader, replicas[0]
	}
}

// epochOf returns the version of the responder's ring. It is 0 if the responder is not a member of a store.
func epochOf(answer *response) uint64 {
	epoch, err := strconv.ParseUint(answer.header.Get("Annulus-Epoch"), 10, 64)
	if err != nil {
		return 0
	}
	return epoch
}
