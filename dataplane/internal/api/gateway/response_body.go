package gateway

import (
	"net/http"

	"github.com/holdfast-io/holdfast/transport/httpguard"
)

func writeJSON(w http.ResponseWriter, value any) {
	writeBody(w, jsonType, httpguard.MarshalJSON(value))
}

// writeBody sends a successful response.
func writeBody(w http.ResponseWriter, contentType []string, body []byte) {
	setBodyHeaders(w.Header(), contentType, len(body))
	_, _ = w.Write(body) // if the write fails, the client has disconnected
}

func setBodyHeaders(h http.Header, contentType []string, length int) {
	h[headerCacheControl] = noStore
	h[headerContentType] = contentType
	h[headerContentLength] = []string{formatLength(length)}
}
