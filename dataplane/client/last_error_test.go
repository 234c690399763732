package client

import "testing"

// A deadline that ends the last attempt does not hide why the attempts before have failed.
func TestLastErrorSaysMost(t *testing.T) {
	t.Parallel()
	notApplied := &Error{Kind: ErrNotApplied, Status: 503}
	unknown := &Error{Kind: ErrOutcomeUnknown, Status: 502}
	notSent := &Error{Kind: ErrNotApplied}
	noAnswer := &Error{Kind: ErrOutcomeUnknown}
	for name, c := range map[string]struct{ before, last, want *Error }{
		"only one attempt":                        {nil, noAnswer, noAnswer},
		"the last one was not sent":               {notApplied, notSent, notApplied},
		"the last one had no answer":              {unknown, noAnswer, unknown},
		"only the last one may have been applied": {notApplied, noAnswer, noAnswer},
	} {
		if got := moreInformative(c.before, c.last); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
