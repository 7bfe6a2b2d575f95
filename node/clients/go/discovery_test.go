package annulus

import (
	"net/http"
	"slices"
	"testing"
	"time"
)

// awaitDiscovery waits until the client has a ring, and has tested the addresses in it.
func awaitDiscovery(t *testing.T, client *Client) {
	t.Helper()
	servers := client.sender.servers
	eventually(t, "the discovery ends", func() bool {
		servers.mutex.Lock()
		defer servers.mutex.Unlock()
		isProving := func(address string) bool { return servers.state(address).isProving }
		return servers.ring != nil && !servers.refresh.isRunning && !slices.ContainsFunc(servers.discovered(), isProving)
	})
}

func TestThePartitionIsTheTopOfTheHash(t *testing.T) {
	// The SHA-256 hash of "abc" begins with ba78.
	for partitions, want := range map[int]int{1: 0, 2: 1, 16: 0xb, 4096: 0xba7} {
		if got := partitionOf("abc", partitions); got != want {
			t.Errorf("%d partitions: got %d, want %d", partitions, got, want)
		}
	}
}

func TestRequestsFollowTheLeader(t *testing.T) {
	t.Parallel()
	members := newMembers(t, 3)
	client := patientClient(t, members[1])
	putUntilReceived(t, client, members[0])
	if err := must(client.Lock(limited(t), "job"))(t).Release(); err != nil || members[0].count("/v1/locks") != 2 {
		t.Errorf("the leader has %d requests for the lock: %v", members[0].count("/v1/locks"), err)
	}
	// Only the header names the new leader.
	members[0].handle("/v1/kv", answers(http.StatusCreated, "", "ETag", `"7"`, "Annulus-Leader", members[2].address))
	putUntilReceived(t, client, members[2])
}

func TestANewEpochFindsANewMember(t *testing.T) {
	t.Parallel()
	old, added := newMember(t, ownCluster), newMember(t, ownCluster)
	client := patientClient(t, old)
	putUntilReceived(t, client, old)
	awaitDiscovery(t, client)
	old.change(func() { old.epoch, old.advertised = 2, []string{added.address, old.address} })
	putUntilReceived(t, client, added)
}

func TestAnAddressWithoutProofReceivesNoOperation(t *testing.T) {
	for name, prepare := range map[string]func(*fakeMember){
		"frozen":         (*fakeMember).freeze,
		"closes":         func(m *fakeMember) { m.handle("/", disconnects) },
		"another store":  func(m *fakeMember) { m.change(func() { m.cluster = otherCluster }) },
		"another server": func(m *fakeMember) { m.handle("/", answers(http.StatusOK, "hello")) },
		"denies access":  func(m *fakeMember) { m.handle("/", reports(http.StatusUnauthorized, "unauthenticated")) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			members := newMembers(t, 2)
			prepare(members[0])
			client := patientClient(t, members[1])
			putUntilReceived(t, client, members[1])
			awaitDiscovery(t, client)
			putUntilReceived(t, client, members[1])
			if count := members[0].count("/v1/kv"); count != 0 {
				t.Errorf("the address has received %d writes", count)
			}
		})
	}
}

func TestAnAddressThatChangesItsStoreCausesNoError(t *testing.T) {
	for name, replace := range map[string]func(*fakeMember){
		"another store":     func(m *fakeMember) { m.change(func() { m.cluster = otherCluster }) },
		"other credentials": func(m *fakeMember) { m.handle("/", reports(http.StatusUnauthorized, "unauthenticated")) },
		"requires TLS":      func(m *fakeMember) { m.handle("/", reports(http.StatusBadRequest, "tls-required")) },
		"another server":    func(m *fakeMember) { m.handle("/", answers(http.StatusNotFound, "", "Annulus-Epoch", "")) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			members := newMembers(t, 2)
			client := patientClient(t, members[1])
			putUntilReceived(t, client, members[0])
			replace(members[0])
			putUntilReceived(t, client, members[1])
		})
	}
}

func TestADiscoveredMemberCanDenyAccess(t *testing.T) {
	t.Parallel()
	members := newMembers(t, 2)
	client := patientClient(t, members[1])
	putUntilReceived(t, client, members[0])
	members[0].handle("/v1/kv", reports(http.StatusForbidden, "forbidden"))
	expectError(t, errorOf(client.Put(limited(t), "key", nil)), ErrAccessDenied, "forbidden")
}

func TestTheClientFollowsItsEndpointToAnotherStore(t *testing.T) {
	for name, given := range map[string]int{"the leader": 0, "another member": 1} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			members := newMembers(t, 2)
			client, replaced := patientClient(t, members[given]), members[given]
			putUntilReceived(t, client, members[0])
			awaitDiscovery(t, client)
			replaced.change(func() { replaced.cluster, replaced.advertised = otherCluster, []string{replaced.address} })
			putUntilReceived(t, client, replaced)
			old := members[1-given].count("/v1/kv")
			putUntilReceived(t, client, replaced)
			if members[1-given].count("/v1/kv") != old {
				t.Error("the old store still receives writes")
			}
		})
	}
}

func TestASidecarReceivesAllRequests(t *testing.T) {
	t.Parallel()
	member, sidecar := newMember(t, ownCluster), newMember(t, ownCluster)
	sidecar.handle("/v1/ring", answers(http.StatusOK, ringText(ownCluster, 1, []string{member.address}), "Annulus-Relay", "required"))
	client := patientClient(t, sidecar)
	putUntilReceived(t, client, sidecar)
	awaitDiscovery(t, client)
	putUntilReceived(t, client, sidecar)
	if count := member.count("/"); count != 0 {
		t.Errorf("the member has received %d requests", count)
	}
}

func TestDiscoveryCanBeTurnedOff(t *testing.T) {
	members := newMembers(t, 2)
	client := patientClient(t, members[1]).WithoutDiscovery()
	putUntilReceived(t, client, members[1])
	if !client.sender.servers.refresh.began.IsZero() || client.sender.servers.refresh.isRunning {
		t.Error("the client fetches the ring")
	}
}

func TestAFailingFetchIsRareAndFailsNoCall(t *testing.T) {
	for name, failure := range map[string]http.HandlerFunc{"silent": silent, "denied": denials[1], "not a ring": answers(200, `{"cluster":"a"}`)} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			member, began := newMember(t, ownCluster), time.Now()
			member.handle("/v1/ring", failure)
			client := patientClient(t, member)
			for range 50 {
				putUntilReceived(t, client, member)
			}
			if count := member.count("/v1/ring"); count > 1+int(time.Since(began)/refreshInterval) {
				t.Errorf("%d fetches in %v", count, time.Since(began))
			}
		})
	}
}
