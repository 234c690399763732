package main

import (
	"errors"
	"fmt"
	"strings"
	"testing"
)

func TestUserNoticesWrongEvents(t *testing.T) {
	// Each word is a message or a reconnection. A number is a put of that version.
	tests := []struct {
		name, stream string
		isValid      bool
	}{
		{"in order", "item:1 cursor 2 3 cursor 4", true},
		{"merged", "item:1 cursor 2,3,4", true},
		{"repeated after the cursor", "item:1 2 cursor 3 reconnect 3 4", true},
		{"started over", "item:1 cursor 2 reconnect resync item:5 cursor 6", true},
		{"reconnected without a cursor", "item:1 reconnect item:2 cursor 3", true},

		{"missed", "item:1 cursor 2 4", false},
		{"missed within a message", "item:1 cursor 2,4", false},
		{"missed while away", "item:1 2 cursor reconnect 4", false},
		{"duplicated", "item:1 cursor 2 2", false},
		{"repeated before the cursor", "item:1 2 3 cursor reconnect 3", false},
		{"reordered", "item:1 cursor 3 2", false},
		{"started over with an old value", "item:1 cursor 2 3 resync item:2", false},
		{"started over without a resync", "item:1 cursor reconnect item:3", false},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			u := &user{crowd: &crowd{}}

			var errs error
			for word := range strings.FieldsSeq(test.stream) {
				if word == "reconnect" {
					u.sequence.resume()
					continue
				}
				errs = errors.Join(errs, u.receive([]byte(watchMessage(word))))
			}

			if (errs == nil) != test.isValid {
				t.Errorf("%q: got error %v, want valid = %t", test.stream, errs, test.isValid)
			}
		})
	}
}

func watchMessage(word string) string {
	switch word {
	case "cursor":
		return `{"events":[{"type":"bookmark"}],"cursor":"AZOp"}`
	case "resync":
		return `{"events":[{"type":"resync"}]}`
	}

	kind := "put"
	versions, isItem := strings.CutPrefix(word, "item:")
	if isItem {
		kind = "item"
	}
	var events []string
	for version := range strings.SplitSeq(versions, ",") {
		events = append(events, fmt.Sprintf(`{"type":%q,"key":"{news}/key","value":"%s@0 xx"}`, kind, version))
	}
	return `{"events":[` + strings.Join(events, ",") + `]}`
}
