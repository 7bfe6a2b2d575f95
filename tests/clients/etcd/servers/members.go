package servers

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"slices"
)

// Roles has client addresses, by their relation to the keyspace `default`.
type Roles struct {
	Follower, WithoutReplica string
}

// Run runs a command of Annulus against the member with this index.
func (s *Store) Run(member int, arguments ...string) error {
	ctx, cancel := context.WithTimeout(context.Background(), 2*Patience)
	defer cancel()
	command := exec.CommandContext(ctx, os.Getenv("ANNULUS_BIN"), arguments...)
	command.Env = s.Environment(s.Members[member].Address, "admin")
	if output, err := command.CombinedOutput(); err != nil {
		return fmt.Errorf("annulus %v: %w\n%s", arguments, err, output)
	}
	return nil
}

// Grow adds a member, and waits until it has its replicas.
func (s *Store) Grow() (err error) {
	own := make([]string, 3)
	for index := range own {
		if own[index], err = s.reservePort(); err != nil {
			return err
		}
	}
	if _, err := s.startNode(own); err != nil {
		return err
	}
	return errors.Join(s.Run(0, "members", "add", own[1], "--wait"), s.Members[len(s.Members)-1].AwaitReads())
}

// Roles reads the ring. The store must have more than three members.
func (s *Store) Roles() (roles Roles, err error) {
	var ring struct {
		Members []struct {
			ID      string
			Address string `json:"client_address"`
		}
		Assignments []struct {
			Leader   string
			Replicas []string
		}
	}
	if err := send("GET", s.Members[0].Address+"/v1/ring", nil, &ring); err != nil {
		return roles, err
	}
	// The first bits of the hash are the number of the partition.
	partition := ring.Assignments[int(sha256.Sum256([]byte("default"))[0])*len(ring.Assignments)/256]
	for _, member := range ring.Members {
		if !slices.Contains(partition.Replicas, member.ID) {
			roles.WithoutReplica = member.Address
		} else if member.ID != partition.Leader {
			roles.Follower = member.Address
		}
	}
	return roles, nil
}
