package bucket

import (
	"bytes"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"

	"github.com/minio/minio-go/v7"
)

// s3Transport keeps minio-go from trusting the status 200, with which S3 may also send an error. minio-go would take
// that error for a successful upload, for the end of a listing, or for the contents of a file.
type s3Transport struct {
	normal *http.Transport
	// patient waits for a response until the attempt ends, because S3 is silent while a listing passes the delete
	// markers of a versioned bucket.
	patient *http.Transport
}

func newS3Transport(isSecure bool) (s3Transport, error) {
	normal, err := minio.DefaultTransport(isSecure)
	if err != nil {
		return s3Transport{}, err
	}
	patient := normal.Clone()
	patient.ResponseHeaderTimeout = 0
	return s3Transport{normal: normal, patient: patient}, nil
}

// RoundTrip implements http.RoundTripper.
func (t s3Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	transport := t.normal
	isListing := request.URL.Query().Has("list-type")
	if isListing {
		transport = t.patient
	}
	response, err := transport.RoundTrip(request)
	if err != nil || response.StatusCode != http.StatusOK {
		return response, err
	}

	// The body may be a large file, so only its beginning is read. No file of a repository is XML.
	var seen bytes.Buffer
	root, err := rootElement(io.TeeReader(response.Body, &seen))
	response.Body = struct {
		io.Reader
		io.Closer
	}{io.MultiReader(&seen, response.Body), response.Body}

	isForeign := strings.EqualFold(root, "html") || (isListing && !strings.HasPrefix(root, "List"))
	switch {
	case root == "Error":
		response.StatusCode = http.StatusInternalServerError // as in the AWS SDKs
	case err != nil: // the rest may have been an error
		_ = response.Body.Close()
		return nil, fmt.Errorf("the response was cut short: %s", err.Error()) // not wrapped, as in s3.Get
	case isForeign:
		_ = response.Body.Close()
		return nil, fmt.Errorf("the response has status 200, but does not come from S3: %.60q", seen.Bytes())
	}
	return response, nil
}

// rootElement returns the name of a body's first element, or "" if the body is not XML.
func rootElement(body io.Reader) (string, error) {
	decoder := xml.NewDecoder(body)
	for {
		token, err := decoder.Token()
		if errors.Is(err, io.EOF) || errors.As(err, new(*xml.SyntaxError)) {
			return "", nil
		}
		if err != nil {
			return "", err
		}
		if element, isElement := token.(xml.StartElement); isElement {
			return element.Name.Local, nil
		}
	}
}
