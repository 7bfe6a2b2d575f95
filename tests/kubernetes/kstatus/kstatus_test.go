// Package kstatus checks how Flux judges the resources that the operator's tests have recorded in cases.jsonl.
package kstatus

import (
	"bytes"
	"encoding/json"
	"os"
	"testing"

	"k8s.io/apimachinery/pkg/apis/meta/v1/unstructured"
	"sigs.k8s.io/cli-utils/pkg/kstatus/status"
)

type recorded struct {
	Name     string
	Expected status.Status
	Resource unstructured.Unstructured
}

func TestEachResourceHasItsExpectedStatus(t *testing.T) {
	file, err := os.ReadFile("cases.jsonl")
	if err != nil {
		t.Fatal(err)
	}
	for _, line := range bytes.Split(bytes.TrimSpace(file), []byte("\n")) {
		var it recorded
		if err := json.Unmarshal(line, &it); err != nil {
			t.Fatal(err)
		}
		result, err := status.Compute(&it.Resource)
		if err != nil {
			t.Fatal(err)
		}
		if result.Status != it.Expected {
			t.Errorf("%s, %s: %s instead of %s", it.Resource.GetKind(), it.Name, result.Status, it.Expected)
		}
	}
}
