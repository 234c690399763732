package client

import "testing"

// A deadline that ends the last attempt does not hide why the attempts before have failed.
func TestMostInformativeErrorIsReturned(t *testing.T) {
	t.Parallel()
	notApplied := &Error{Kind: ErrNotApplied, Status: 503}
	unknown := &Error{Kind: ErrOutcomeUnknown, Status: 502}
	notSent := &Error{Kind: ErrNotApplied}
	noResponse := &Error{Kind: ErrOutcomeUnknown}
	for name, c := range map[string]struct{ before, last, want *Error }{
		"only one attempt":                        {nil, noResponse, noResponse},
		"the last one was not sent":               {notApplied, notSent, notApplied},
		"the last one had no response":            {unknown, noResponse, unknown},
		"only the last one may have been applied": {notApplied, noResponse, noResponse},
	} {
		if got := moreInformative(c.before, c.last); got != c.want {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}
