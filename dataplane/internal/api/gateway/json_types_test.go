package gateway

import (
	"github.com/holdfast-io/holdfast/dataplane/internal/kv/listing"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// The gateway writes responses with values by hand. These types describe them, for tests that decode a response, or
// compare it with encoding/json and with the OpenAPI document.

// listItem is a key in the JSON of a list.
type listItem struct {
	mapjson.Key
	ETag            string           `json:"etag"`
	Size            int              `json:"size"` // the value's length in bytes
	ContentType     string           `json:"content_type,omitempty"`
	ContentEncoding string           `json:"content_encoding,omitempty"`
	ExpiresIn       *mapjson.Seconds `json:"expires_in,omitempty"`
	Value           *string          `json:"value,omitempty"` // set if the client has asked for values: see jsonValueOf
	ValueBase64     []byte           `json:"value_base64,omitempty"`
}

func newListItem(i *listing.Item) listItem {
	out := listItem{
		Key: mapjson.KeyOf(i.Name), ETag: i.ETag.String(), Size: i.Size,
		ContentType: i.Format.ContentType(), ContentEncoding: i.Format.ContentEncoding(),
	}
	if i.HasTTL {
		out.ExpiresIn = new(mapjson.Seconds(i.ExpiresIn))
	}
	if i.Value != nil {
		out.Value, out.ValueBase64 = jsonValueOf(i.Value)
	}
	return out
}

// jsonValueOf returns a value as text, or in base64.
func jsonValueOf(value []byte) (text *string, base64 []byte) {
	if !isText(value) {
		return nil, value
	}
	return new(string(value)), nil
}

// listPage is a page of a list.
type listPage struct {
	Items                []listItem `json:"items"`
	CommonPrefixes       []string   `json:"common_prefixes,omitempty"`
	CommonPrefixesBase64 [][]byte   `json:"common_prefixes_base64,omitempty"`
	IsSnapshot           bool       `json:"snapshot,omitempty"`
	listNext
}

// operationResultJSON is the result of an operation of a batch or a transaction.
type operationResultJSON struct {
	Existed         *bool            `json:"existed,omitempty"` // the key had a value before
	ETag            string           `json:"etag,omitempty"`    // the ETag of the current value
	ContentType     string           `json:"content_type,omitempty"`
	ContentEncoding string           `json:"content_encoding,omitempty"`
	ExpiresIn       *mapjson.Seconds `json:"expires_in,omitempty"`
	Value           *string          `json:"value,omitempty"` // jsonValueOf chooses between this field and the next
	ValueBase64     []byte           `json:"value_base64,omitempty"`
}

// batchResponseJSON has the results of a batch in the order of its operations.
type batchResponseJSON struct {
	Results []batchResultJSON `json:"results"`
}

// batchResultJSON is the result of an operation of a batch.
type batchResultJSON struct {
	Status int `json:"status"` // the status that a request for one key would get
	operationResultJSON
	Code   string `json:"code,omitempty"` // the code of a problem
	Detail string `json:"detail,omitempty"`
}

// transactionResponseJSON is the result of a transaction.
type transactionResponseJSON struct {
	Succeeded   bool                  `json:"succeeded"`              // all checks held, so the "then" branch has run
	FailedCheck *int                  `json:"failed_check,omitempty"` // the index of the first check that did not hold
	Current     *operationResultJSON  `json:"current,omitempty"`      // what that check's key has, with return_current
	Results     []operationResultJSON `json:"results"`                // one for each operation that has run
}

// itemEvent is a key of the initial contents.
type itemEvent struct {
	Type string `json:"type"`
	listItem
}

// putEvent is a new value of a key.
type putEvent struct {
	Type string `json:"type"`
	listItem
	putMembers
}
