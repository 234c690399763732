package gateway

import (
	"errors"
	"fmt"
	"sync"

	"github.com/holdfast-io/holdfast/dataplane/collection"
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/entry"
)

// Decoding a collection takes up to eight times its size, which no request has reserved. Values above
// smallCollectionBytes are therefore decoded one at a time, under largeDecoding.
const smallCollectionBytes = 16 << 10

var largeDecoding sync.Mutex

// checkCollection rejects a value that has the format of a Redis collection, but on which every Redis command for that
// type would fail.
func checkCollection(format entry.Format, value []byte) error {
	t, isCollection := collection.TypeOf(string(format))
	if !isCollection {
		return nil
	}

	if len(value) > smallCollectionBytes {
		largeDecoding.Lock()
		defer largeDecoding.Unlock()
	}
	_, err := collection.Decode(t, value)
	if _, ok := errors.AsType[*collection.MalformedError](err); ok {
		return fmt.Errorf("the value has the content type of a Redis %s, so it must be a JSON %s", t.Noun(), t.Shape())
	}
	return err
}
