package bucket

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/xml"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	v4 "github.com/aws/aws-sdk-go-v2/aws/signer/v4"
	"github.com/aws/aws-sdk-go-v2/service/s3"
)

const (
	// regionHeader contains the bucket's region.
	regionHeader = "X-Amz-Bucket-Region"
	// maxErrorBytes limits how much of an error's body is read.
	maxErrorBytes = 1 << 20
)

// portableSigner removes from a request what only Amazon is known to accept, and then signs it.
type portableSigner struct {
	s3.HTTPSignerV4
	region string // replaces the SDK's region, unless it is empty
}

// SignHTTP implements s3.HTTPSignerV4.
func (s portableSigner) SignHTTP(
	ctx context.Context, keys aws.Credentials, request *http.Request, payloadHash, service, region string,
	now time.Time, options ...func(*v4.SignerOptions),
) error {
	request.Header.Del("Accept-Encoding") // Google Cloud Storage changes this header before it checks the signature

	query := request.URL.Query()
	query.Del("x-id") // several services reject parameters that they do not know
	request.URL.RawQuery = query.Encode()

	return s.HTTPSignerV4.SignHTTP(ctx, keys, request, payloadHash, service, cmp.Or(s.region, region), now, options...)
}

// s3Transport keeps the SDK from trusting the status 200, with which S3 may also send an error. The SDK would take that
// error for the contents of a file, and a proxy's page for a successful upload or for the end of a listing.
type s3Transport struct {
	normal *http.Transport
	// patient waits for a response until the attempt ends, because S3 is silent while a listing passes the delete
	// markers of a versioned bucket.
	patient *http.Transport
}

// newS3Transport returns a transport that trusts the given CAs, or the system's if roots is nil. It speaks only
// HTTP/1.1, in which a timeout closes the connection, so that a retry cannot use the same dead one.
func newS3Transport(roots *x509.CertPool) s3Transport {
	normal := &http.Transport{
		Proxy:                 http.ProxyFromEnvironment,
		DialContext:           (&net.Dialer{Timeout: 30 * time.Second}).DialContext,
		TLSClientConfig:       &tls.Config{RootCAs: roots},
		TLSHandshakeTimeout:   10 * time.Second,
		ResponseHeaderTimeout: time.Minute,
		IdleConnTimeout:       time.Minute,
		MaxIdleConnsPerHost:   maxCalls,
		DisableCompression:    true,
	}
	patient := normal.Clone()
	patient.ResponseHeaderTimeout = 0
	return s3Transport{normal: normal, patient: patient}
}

// client returns a client that follows no redirect, because a signature is valid only for one host and region.
func (t s3Transport) client() *http.Client {
	return &http.Client{
		Transport:     t,
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}
}

// RoundTrip implements http.RoundTripper.
func (t s3Transport) RoundTrip(request *http.Request) (*http.Response, error) {
	transport := t.normal
	isListing := request.URL.Query().Has("list-type")
	if isListing {
		transport = t.patient
	}
	response, err := transport.RoundTrip(request)
	switch {
	case err != nil:
		return nil, err
	case response.StatusCode >= http.StatusMultipleChoices:
		return withRegionHeader(response)
	case response.StatusCode != http.StatusOK:
		return response, nil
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
		return nil, cutShort(err)
	case isForeign:
		_ = response.Body.Close()
		return nil, fmt.Errorf("the response has status 200, but does not come from S3: %.60q", seen.Bytes())
	}
	return response, nil
}

// withRegionHeader copies the region from the body of an error, where the SDK ignores it, to the header.
func withRegionHeader(response *http.Response) (*http.Response, error) {
	body, err := io.ReadAll(io.LimitReader(response.Body, maxErrorBytes))
	_ = response.Body.Close()
	if err != nil {
		return nil, cutShort(err)
	}
	response.Body = io.NopCloser(bytes.NewReader(body))

	var document struct{ Region string }
	if xml.Unmarshal(body, &document) == nil && document.Region != "" {
		response.Header.Set(regionHeader, document.Region)
	}
	return response, nil
}

// cutShort does not wrap the error, because callers take io.ErrUnexpectedEOF to mean that the file is too short.
func cutShort(err error) error { return errors.New("the response was cut short: " + err.Error()) }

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
