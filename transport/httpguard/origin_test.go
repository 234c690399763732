package httpguard

import (
	"net/http/httptest"
	"strings"
	"testing"
)

func TestCheckOrigin(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		method, origin, site, mode string
		isCrossOrigin, isAllowed   bool
	}{
		{"POST", "", "", "", false, true},
		{"POST", "", "", "cors", false, true}, // Node.js sends this
		{"POST", "", "same-origin", "cors", false, true},
		{"POST", "http://n1.example", "", "", false, true},
		{"GET", "", "none", "navigate", false, true},
		{"GET", "", "cross-site", "navigate", true, true},
		{"POST", "", "cross-site", "navigate", true, false},
		{"GET", "", "cross-site", "no-cors", true, false},
		{"HEAD", "", "same-site", "no-cors", true, false},
		{"GET", "http://n1.example:5173", "", "", true, false},
		{"OPTIONS", "http://evil.example", "", "", true, false},
		{"PUT", "http://evil.example", "", "", true, false},
		{"DELETE", "null", "", "", true, false},
	} {
		r := httptest.NewRequestWithContext(t.Context(), test.method, "http://n1.example/v1/kv/a", nil)
		for name, value := range map[string]string{"Origin": test.origin, "Sec-Fetch-Site": test.site, "Sec-Fetch-Mode": test.mode} {
			if value != "" {
				r.Header.Set(name, value)
			}
		}

		if IsCrossOrigin(r) != test.isCrossOrigin || (CheckOrigin(r) == nil) != test.isAllowed {
			t.Errorf("got cross-origin %t and the rejection %v, want %+v", IsCrossOrigin(r), CheckOrigin(r), test)
		}
	}
}

func TestValidateOrigins(t *testing.T) {
	t.Parallel()
	valid := []string{
		"http://localhost:5173", "https://app.example.com", "https://app.example.com:80",
		"http://10.0.0.7:8080", "http://[::1]", "http://[::1]:5173",
	}
	if err := ValidateOrigins(valid); err != nil {
		t.Error(err)
	}

	for origin, advice := range map[string]string{
		"":                             "want http:// or https://",
		"localhost:5173":               "want http:// or https://",
		"ftp://app.example.com":        "want http:// or https://",
		"https://":                     "want http:// or https://",
		"*":                            "list each origin",
		"https://*.example.com":        "list each origin",
		"null":                         "serve the page over HTTP",
		"file:///index.html":           "serve the page over HTTP",
		"https://bücher.example":       "Punycode",
		"http://localhost:0":           "want a port",
		"http://localhost:65536":       "want a port",
		"http://localhost:5173/":       "want http://localhost:5173,",
		"http://localhost:05173":       "want http://localhost:5173,",
		"http://[0:0::1]:80":           "want http://[::1],",
		"HTTPS://App.Example.com:443":  "want https://app.example.com,",
		"https://app.example.com/a?b":  "want https://app.example.com,",
		"https://anna@app.example.com": "want https://app.example.com,",
	} {
		if err := ValidateOrigins([]string{valid[0], origin}); err == nil || !strings.Contains(err.Error(), advice) {
			t.Errorf("%q: got %v, want an error with %q", origin, err, advice)
		}
	}
}
