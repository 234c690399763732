package httpguard

import (
	"encoding"
	"encoding/json/v2"
	"errors"
	"fmt"
	"reflect"
	"strings"
)

// DecodeJSON decodes the body of a request strictly: unknown, duplicate or differently cased members, strings that
// are not Unicode, and data after the value are errors. Otherwise one part of the code could check a member that
// another part ignores.
func DecodeJSON(body []byte, into any, options ...json.Options) error {
	err := json.Unmarshal(body, into, append(options, json.RejectUnknownMembers(true))...)
	if err == nil {
		return nil
	}

	semantic, ok := errors.AsType[*json.SemanticError](err)
	if !ok {
		return errors.New("the body is not valid JSON: " + strings.TrimPrefix(err.Error(), "jsontext: "))
	}
	if semantic.JSONPointer == "" {
		return errors.New("the body is not valid: want a JSON object")
	}

	cause := "want " + describeType(semantic.GoType)
	if semantic.Err != nil {
		cause = semantic.Err.Error()
	}
	return fmt.Errorf("the body is not valid at %.64q: %s", semantic.JSONPointer, cause)
}

// describeType describes the JSON value that the decoder expects for a Go type.
func describeType(t reflect.Type) string {
	if t == nil {
		return "another type"
	}
	if reflect.PointerTo(t).Implements(reflect.TypeFor[encoding.TextUnmarshaler]()) {
		return "a string"
	}

	switch t.Kind() {
	case reflect.Pointer:
		return describeType(t.Elem())
	case reflect.Bool:
		return "true or false"
	case reflect.Float64:
		return "a number"
	case reflect.Int, reflect.Int64, reflect.Uint32, reflect.Uint64:
		return "an integer"
	case reflect.Struct:
		return "an object"
	case reflect.Slice:
		if t.Elem().Kind() == reflect.Uint8 {
			return "a string" // in base64
		}
		return "a list"
	default:
		return "a string"
	}
}
