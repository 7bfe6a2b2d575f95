package annulus

import (
	"encoding/json"
	"errors"
)

// Event is a [*PutEvent], [*DeleteEvent], [*LockEvent], [*ProgressEvent] or [*ResetEvent]. A later release can add other types.
type Event interface {
	// ID returns the position of the event. A watch that starts [From] it continues with the next event.
	ID() string
}

// position is the part that all events have.
type position struct{ id string }

// ID returns the position of the event. A watch that starts [From] it continues with the next event.
func (p *position) ID() string { return p.id }

// PutEvent reports that a key was written. The item has a value only with the option [Values].
type PutEvent struct {
	position
	Item
}

// DeleteEvent reports that a key was deleted, or has expired.
type DeleteEvent struct {
	position
	Key string
	// Version is higher than the last version of the key.
	Version uint64
	Expired bool
}

// LockEvent reports that the holders of a lock have changed. It does not prove that they still hold the lock.
type LockEvent struct {
	position
	Name string
	// Holders is empty if the lock is free.
	Holders []LockHolder
}

// LockHolder is a holder in a [LockEvent].
type LockHolder struct {
	Holder
	// Mode is "exclusive" or "shared".
	Mode string `json:"mode"`
}

// ProgressEvent confirms that the watch has returned all changes up to its id. It also ends a reset.
type ProgressEvent struct{ position }

// ResetEvent reports that the current state follows, up to the next [ProgressEvent]. Keys that do not appear until then no longer exist, and
// locks that do not appear are free. Every watch can have resets, also without the option [Current].
type ResetEvent struct {
	position
	// Reason is "requested", "changes-unavailable", "interrupted", "other-store" or "access-changed". A later release can add others.
	Reason string
}

// eventReaders parse the data of the events that this client knows.
var eventReaders = map[string]func(position, []byte) (Event, error){
	"put":      readPutEvent,
	"delete":   readDeleteEvent,
	"lock":     readLockEvent,
	"reset":    readResetEvent,
	"progress": func(at position, _ []byte) (Event, error) { return &ProgressEvent{at}, nil },
}

func readPutEvent(at position, data []byte) (Event, error) {
	var wire wireItem
	if err := json.Unmarshal(data, &wire); err != nil {
		return nil, err
	}
	if wire.key() == "" {
		return nil, errors.New("`key` is missing")
	}
	return &PutEvent{at, Item{Key: wire.key(), Value: wire.value(), Version: wire.Version, TTL: wire.ttl()}}, nil
}

func readDeleteEvent(at position, data []byte) (Event, error) {
	var wire struct {
		wireItem
		Expired bool `json:"expired"`
	}
	if err := json.Unmarshal(data, &wire); err != nil {
		return nil, err
	}
	if wire.key() == "" {
		return nil, errors.New("`key` is missing")
	}
	return &DeleteEvent{at, wire.key(), wire.Version, wire.Expired}, nil
}

func readLockEvent(at position, data []byte) (Event, error) {
	var wire struct {
		Name       string       `json:"name"`
		NameBase64 []byte       `json:"name_base64"`
		Holders    []LockHolder `json:"holders"`
	}
	if err := json.Unmarshal(data, &wire); err != nil {
		return nil, err
	}
	if wire.NameBase64 != nil {
		wire.Name = string(wire.NameBase64)
	}
	if wire.Name == "" {
		return nil, errors.New("`name` is missing")
	}
	return &LockEvent{at, wire.Name, wire.Holders}, nil
}

func readResetEvent(at position, data []byte) (Event, error) {
	var wire struct {
		Reason string `json:"reason"`
	}
	if err := json.Unmarshal(data, &wire); err != nil {
		return nil, err
	}
	return &ResetEvent{at, wire.Reason}, nil
}
