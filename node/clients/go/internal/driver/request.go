package main

import (
	"sync"
	"time"

	annulus "annulus.dev/client"
)

// request has the fields of all operations.
type request struct {
	N      int    `json:"n"`
	Op     string `json:"op"`
	Client string `json:"client"`
	Lock   string `json:"lock"`
	Watch  string `json:"watch"`
	Moment string `json:"moment"`

	Endpoints []string      `json:"endpoints"`
	Timeout   *milliseconds `json:"timeout_ms"`
	Discover  *bool         `json:"discover"`
	CA        string        `json:"ca"`
	TokenFile string        `json:"token_file"`
	Cert      string        `json:"cert"`
	CertKey   string        `json:"cert_key"`

	Key       string        `json:"key"`
	Value     string        `json:"value"`
	Prefix    string        `json:"prefix"`
	TTL       *milliseconds `json:"ttl_ms"`
	IfVersion *uint64       `json:"if_version"`
	IfAbsent  bool          `json:"if_absent"`
	By        int64         `json:"by"`
	If        []entry       `json:"if"`
	Then      []entry       `json:"then"`
	Items     []request     `json:"items"`

	Name    string       `json:"name"`
	Wait    milliseconds `json:"wait_ms"`
	Shared  bool         `json:"shared"`
	Target  int          `json:"target"`
	Current bool         `json:"current"`
	After   *string      `json:"after"`
	Keep    milliseconds `json:"keep_ms"`

	Case     string `json:"case"`
	Endpoint string `json:"endpoint"`
}

func (r *request) putOptions() []annulus.PutOption {
	var options []annulus.PutOption
	if r.TTL != nil {
		options = append(options, annulus.TTL(r.TTL.duration()))
	}
	if r.IfVersion != nil {
		options = append(options, annulus.IfVersion(*r.IfVersion))
	}
	if r.IfAbsent {
		options = append(options, annulus.IfAbsent())
	}
	return options
}

// entry is a condition or a put of a transaction.
type entry struct {
	Key     string  `json:"key"`
	Value   *string `json:"value"`
	Version *uint64 `json:"version"`
	Exists  bool    `json:"exists"`
}

type milliseconds int64

func (m milliseconds) duration() time.Duration { return time.Duration(m) * time.Millisecond }

// table has objects by their names in the scenario. It is safe for concurrent use.
type table[Name comparable, Object any] struct{ objects sync.Map }

// get returns the zero value for an unknown name.
func (t *table[Name, Object]) get(name Name) Object {
	value, _ := t.objects.Load(name)
	object, _ := value.(Object)
	return object
}

func (t *table[Name, Object]) set(name Name, object Object) { t.objects.Store(name, object) }

func (t *table[Name, Object]) remove(name Name) { t.objects.Delete(name) }
