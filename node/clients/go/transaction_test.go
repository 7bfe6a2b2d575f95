package annulus

import (
	"context"
	"slices"
	"testing"
)

func TestAnOutcomeNamesItsFailedConditions(t *testing.T) {
	const named = `,"failed_conditions":[{"index":1,"key_base64":"/w=="},{"index":2,"lock":"job"}]`
	lock := &Lock{lease: &lease{name: "job", token: 7}}
	for fields, want := range map[string][]FailedCondition{"": nil, named: {{Index: 1, Key: "\xff"}, {Index: 2, Lock: "job"}}} {
		client := clientOf(t, defaultTimeout, newEndpoint(t, answers(200, `{"committed":false,"results":[]`+fields+`}`)))
		outcome := must(client.Transaction().IfExists("a").IfAbsent("\xff").IfLock(lock).Delete("a").Run(context.Background()))(t)
		if got := outcome.FailedConditions(); !slices.Equal(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	}
}
