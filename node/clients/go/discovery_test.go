package annulus

import (
	"net/http"
	"slices"
	"testing"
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

func TestAnAddressThatRejectsTheCredentialsCausesNoError(t *testing.T) {
	t.Parallel()
	members := newMembers(t, 2)
	client := patientClient(t, members[1])
	putUntilReceived(t, client, members[0])
	members[0].handle("/", reports(http.StatusUnauthorized, "unauthenticated"))
	putUntilReceived(t, client, members[1])
}

func TestADiscoveredMemberCanDenyAccess(t *testing.T) {
	t.Parallel()
	members := newMembers(t, 2)
	client := patientClient(t, members[1])
	putUntilReceived(t, client, members[0])
	members[0].handle("/v1/kv", reports(http.StatusForbidden, "forbidden"))
	expectError(t, errorOf(client.Put(limited(t), "key", nil)), ErrAccessDenied, "forbidden")
}
