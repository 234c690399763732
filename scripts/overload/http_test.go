package main

import (
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/ops/openapi/openapitest"
)

func TestEveryRouteHasAnAttack(t *testing.T) {
	t.Parallel()
	attacks, err := httpAttacks(&target{})
	if err != nil {
		t.Fatal(err)
	}

	for path, item := range openapitest.Load(t).Paths.Map() {
		for method := range item.Operations() {
			isForRoute := func(a *attack) bool { return strings.HasPrefix(a.name+" ", method+" "+path+" ") }
			if !slices.ContainsFunc(attacks, isForRoute) {
				t.Errorf("%s %s has no attack", method, path)
			}
		}
	}
}
