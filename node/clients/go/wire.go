package annulus

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"
)

// escape percent-encodes everything except letters, digits, `-`, `_`, `.`, `~` and the bytes in keep.
func escape(text, keep string) string {
	var escaped strings.Builder
	for _, b := range []byte(text) {
		isPlain := 'a' <= b && b <= 'z' || 'A' <= b && b <= 'Z' || '0' <= b && b <= '9'
		if isPlain || strings.IndexByte("-_.~"+keep, b) >= 0 {
			escaped.WriteByte(b)
		} else {
			fmt.Fprintf(&escaped, "%%%02X", b)
		}
	}
	return escaped.String()
}

// milliseconds rounds up, so that a ttl never gets shorter.
func milliseconds(duration time.Duration) int64 {
	if duration > math.MaxInt64-time.Millisecond {
		return math.MaxInt64 / int64(time.Millisecond)
	}
	return int64((duration + time.Millisecond - 1) / time.Millisecond)
}

// durationText formats a duration for a query or a header.
func durationText(duration time.Duration) string {
	return strconv.FormatInt(milliseconds(duration), 10) + "ms"
}

// ttlOf reads the remaining time of a key. It is never 0, which means that the key does not expire.
func ttlOf(ms int64) time.Duration {
	return time.Duration(max(ms, 1)) * time.Millisecond
}

// object is a JSON object of a request.
type object map[string]any

// with adds bytes: as text if they are UTF-8, otherwise in base64 under another name.
func (o object) with(name string, value string) object {
	if utf8.ValidString(value) {
		o[name] = value
	} else {
		o[name+"_base64"] = base64.StdEncoding.EncodeToString([]byte(value))
	}
	return o
}

// encode returns the object as JSON.
func (o object) encode() []byte {
	encoded, err := json.Marshal(o)
	if err != nil {
		panic(err) // The object contains only numbers, strings and lists.
	}
	return encoded
}

// wireItem is a key in a response, with the fields that listings and transactions have.
type wireItem struct {
	Key         string   `json:"key"`
	KeyBase64   []byte   `json:"key_base64"`
	Value       *string  `json:"value"`
	ValueBase64 []byte   `json:"value_base64"`
	Version     uint64   `json:"version"`
	TTL         *int64   `json:"ttl_ms"`
	Deleted     bool     `json:"deleted"`
	Problem     *problem `json:"problem"`
}

func (i *wireItem) key() string {
	if i.KeyBase64 != nil {
		return string(i.KeyBase64)
	}
	return i.Key
}

func (i *wireItem) value() []byte {
	if i.Value != nil {
		return []byte(*i.Value)
	}
	return i.ValueBase64
}

func (i *wireItem) ttl() time.Duration {
	if i.TTL == nil {
		return 0
	}
	return ttlOf(*i.TTL)
}
