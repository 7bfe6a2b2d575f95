package oracle

import (
	"encoding/base64"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"testing"
)

// object is a response in its JSON form.
type object = map[string]any

func child(parent object, field string) object {
	value, _ := parent[field].(object)
	return value
}

func list(parent object, field string) []any {
	value, _ := parent[field].([]any)
	return value
}

func number(parent object, field string) int64 {
	if parent[field] == nil {
		return 0
	}
	return must(strconv.ParseInt(parent[field].(string), 10, 64))
}

func binary(parent object, field string) []byte {
	text, _ := parent[field].(string)
	return must(base64.StdEncoding.DecodeString(text))
}

func revisionOf(response object) int64 { return number(child(response, "header"), "revision") }

// normalize replaces the values that also differ between two etcds.
func normalize(response object) object {
	// For older clients, errors of Annulus also have the fields of etcd 3.5.
	if response["message"] != nil && response["error"] == response["message"] {
		delete(response, "error")
	}
	for _, field := range []string{"grpc_code", "http_code", "http_status"} {
		delete(child(response, "error"), field)
	}
	header := child(response, "header")
	for _, field := range []string{"cluster_id", "member_id", "raft_term"} {
		if _, isText := header[field].(string); isText {
			header[field] = "set"
		}
	}
	// No test runs for longer than this margin.
	if granted := number(response, "grantedTTL"); granted > 0 && uint64(granted-number(response, "TTL")) < longTTL/2 {
		response["TTL"] = response["grantedTTL"]
	}
	for _, unordered := range []string{"keys", "leases"} {
		slices.SortFunc(list(response, unordered), func(a, b any) int { return strings.Compare(fmt.Sprint(a), fmt.Sprint(b)) })
	}
	return response
}

// difference describes the first place where two values differ. It is empty if they are equal.
func difference(path string, expected, actual any) string {
	if reflect.DeepEqual(expected, actual) {
		return ""
	}
	switch expected := expected.(type) {
	case object:
		if actual, ok := actual.(object); ok && slices.Equal(fields(expected), fields(actual)) {
			for _, field := range fields(expected) {
				if found := difference(path+"."+field, expected[field], actual[field]); found != "" {
					return found
				}
			}
		}
	case []any:
		actual, _ := actual.([]any)
		for index := range max(len(expected), len(actual)) {
			if found := difference(fmt.Sprintf("%s[%d]", path, index), element(expected, index), element(actual, index)); found != "" {
				return found
			}
		}
	}
	return fmt.Sprintf("%s differs\n  etcd:    %.700s\n  Annulus: %.700s", path, must(json.Marshal(expected)), must(json.Marshal(actual)))
}

func fields(value object) []string { return slices.Sorted(maps.Keys(value)) }

func element(values []any, index int) any {
	if index < len(values) {
		return values[index]
	}
	return nil
}

func TestNormalizingKeepsRealDifferences(t *testing.T) {
	for _, texts := range [][2]string{
		{`{"header":{"revision":"2"}}`, `{"header":{"revision":"3"}}`},
		{`{"header":{"raft_term":"2"}}`, `{"header":{"raft_term":2}}`},
		{`{"header":{"member_id":"2"}}`, `{"header":{}}`},
		{`{"grantedTTL":"7200","TTL":"7199"}`, `{"grantedTTL":"7200","TTL":"7201"}`},
		{`{"grantedTTL":"7200","TTL":"7199"}`, `{"grantedTTL":"7200","TTL":"7"}`},
		{`{"kvs":[1,2]}`, `{"kvs":[2,1]}`},
		{`{"events":[1]}`, `{"events":[1,1]}`},
		{`{}`, `{"more":false}`},
	} {
		var responses [2]object
		for side, text := range texts {
			if err := json.Unmarshal([]byte(text), &responses[side]); err != nil {
				t.Fatal(err)
			}
		}
		if difference("response", normalize(responses[0]), normalize(responses[1])) == "" {
			t.Errorf("%s and %s count as equal", texts[0], texts[1])
		}
	}
}
