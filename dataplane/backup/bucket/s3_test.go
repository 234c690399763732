package bucket

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/johannesboyne/gofakes3"
	"github.com/johannesboyne/gofakes3/backend/s3mem"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// TestMain keeps all tests away from the credentials of the machine, from its metadata service and from all real
// hosts. Only requests to loopback bypass the proxy, where nothing listens.
func TestMain(m *testing.M) {
	for _, variable := range os.Environ() {
		if name, _, _ := strings.Cut(variable, "="); strings.HasPrefix(name, "AWS_") {
			os.Unsetenv(name)
		}
	}
	os.Setenv("AWS_EC2_METADATA_DISABLED", "true")
	os.Setenv("AWS_CONFIG_FILE", os.DevNull)
	os.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
	os.Setenv("AWS_ACCESS_KEY_ID", "id")
	os.Setenv("AWS_SECRET_ACCESS_KEY", "secret")
	os.Setenv("HTTP_PROXY", "http://127.0.0.1:1")
	os.Setenv("HTTPS_PROXY", "http://127.0.0.1:1")
	os.Setenv("NO_PROXY", "localhost")
	m.Run()
}

func must(t *testing.T, errs ...error) {
	t.Helper()
	if err := errors.Join(errs...); err != nil {
		t.Fatal(err)
	}
}

// reply is a response of a stand-in.
type reply struct {
	status int // 0 breaks the connection without a response
	body   string
	region string // the header X-Amz-Bucket-Region
	isCut  bool   // the connection breaks after the body
}

const xmlHeader = `<?xml version="1.0" encoding="UTF-8"?>` + "\n"

func errorReply(status int, code string) *reply {
	return &reply{status: status, body: fmt.Sprintf("%s<Error><Code>%s</Code><Message>%[2]s</Message></Error>", xmlHeader, code)}
}

// standIn is the bucket "shop" on loopback. Its hook may answer a request in place of the bucket.
type standIn struct {
	*httptest.Server

	mu       sync.Mutex
	hook     func(*http.Request) *reply
	requests int // since the hook was set
}

func newStandIn(t *testing.T) *standIn {
	objects := s3mem.New()
	must(t, objects.CreateBucket("shop"))
	service := gofakes3.New(objects).Server()

	s := &standIn{hook: func(*http.Request) *reply { return nil }}
	s.Server = httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		s.mu.Lock()
		s.requests++
		answer := s.hook(r)
		s.mu.Unlock()
		if answer == nil {
			service.ServeHTTP(w, r)
			return
		}

		io.Copy(io.Discard, r.Body)
		if answer.status == 0 {
			panic(http.ErrAbortHandler)
		}
		w.Header().Set("Last-Modified", time.Now().UTC().Format(http.TimeFormat))
		w.Header().Set("X-Amz-Bucket-Region", answer.region)
		w.WriteHeader(answer.status)
		io.WriteString(w, answer.body)
		if answer.isCut {
			http.NewResponseController(w).Flush()
			panic(http.ErrAbortHandler)
		}
	}))
	t.Cleanup(s.Close)
	return s
}

func (s *standIn) open(t *testing.T, query string) backup.Bucket {
	t.Helper()
	b, err := Open("s3://shop/nightly?endpoint=" + s.URL + query)
	must(t, err)
	return b
}

func (s *standIn) setHook(hook func(*http.Request) *reply) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.hook = hook
	s.requests = 0
}

// failRequest answers one of the following requests, counted from 1.
func (s *standIn) failRequest(number int, answer *reply) {
	s.setHook(func(*http.Request) *reply {
		if s.requests == number {
			return answer
		}
		return nil
	})
}

func (s *standIn) expectRequests(t *testing.T, what string, want int) {
	t.Helper()
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.requests != want {
		t.Errorf("%s: got %d requests, want %d", what, s.requests, want)
	}
}

var credentialPattern = regexp.MustCompile(`Credential=([^/]*)/\d+/([^/]*)/`)

// signer returns the access key and the region of a request's signature. Both are empty for an anonymous request.
func signer(r *http.Request) (key, region string) {
	if match := credentialPattern.FindStringSubmatch(r.Header.Get("Authorization")); match != nil {
		return match[1], match[2]
	}
	return "", ""
}

func TestTemporaryFailuresAreRetried(t *testing.T) {
	t.Parallel()
	slowDown := errorReply(200, "SlowDown")
	for name, failure := range map[string]*reply{
		"error with status 200":      slowDown,
		"the same after blanks":      {status: 200, body: xmlHeader + strings.Repeat(" ", 10_000) + "<Error><Code>InternalError</Code></Error>"},
		"the same, cut short":        {status: 200, body: slowDown.body[:len(xmlHeader)+12], isCut: true},
		"the same, cut before it":    {status: 200, body: "     ", isCut: true},
		"page with status 200":       {status: 200, body: "<!DOCTYPE html><html><body>Maintenance</body></html>"},
		"no response":                {},
		"error cut short":            {status: 503, body: "<Error><Co", isCut: true},
		"proxy's page":               {status: 502, body: "<html><body>Bad gateway<br></body></html>"},
		"503":                        errorReply(503, "SlowDown"),
		"429":                        errorReply(429, "SlowDown"),
		"408 without a body":         {status: 408},
		"conflict with an operation": errorReply(409, "OperationAborted"),
		"throttling":                 errorReply(400, "ThrottlingException"),
		"throttling by KMS":          errorReply(400, "KMS.ThrottlingException"),
		"idle connection":            errorReply(400, "RequestTimeout"),
		"damaged upload":             errorReply(400, "BadDigest"),
		"expired token":              errorReply(400, "ExpiredToken"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newStandIn(t)
			b := s.open(t, "&region=here")
			ctx := t.Context()

			s.failRequest(1, failure)
			must(t, b.Put(ctx, "objects/a", []byte("0123456789")))
			s.expectRequests(t, "write", 2)

			s.failRequest(1, failure)
			if got, err := b.Get(ctx, "objects/a", 2, 3); err != nil || string(got) != "234" {
				t.Errorf("read: got %q, %v; want 234", got, err)
			}

			s.failRequest(1, failure)
			if got, err := b.List(ctx, "objects/"); err != nil || len(got) != 1 {
				t.Errorf("list: got %v, %v; want one file", got, err)
			}

			s.failRequest(1, failure)
			if got, err := b.ListAfter(ctx, "objects/", "", 5); err != nil || len(got) != 1 {
				t.Errorf("list after: got %v, %v; want one file", got, err)
			}

			s.failRequest(1, failure)
			must(t, b.Delete(ctx, "objects/a"))
			if got, err := b.List(ctx, "objects/"); err != nil || len(got) != 0 {
				t.Errorf("after the deletion: got %v, %v; want no file", got, err)
			}
		})
	}
}

func TestListingEndsOnlyWithItsLastPage(t *testing.T) {
	t.Parallel()
	page := func(contents string) *reply {
		return &reply{status: 200, body: xmlHeader + "<ListBucketResult>" + contents + "</ListBucketResult>"}
	}
	const continued = "<IsTruncated>true</IsTruncated><NextContinuationToken>next</NextContinuationToken>"
	first := page(continued + "<Contents><Key>nightly/objects/a</Key></Contents>")
	last := page("<IsTruncated>false</IsTruncated><Contents><Key>nightly/objects/b</Key></Contents>")

	for name, second := range map[string]*reply{
		"error with status 200":  errorReply(200, "InternalError"),
		"empty body":             {status: 200},
		"half a document":        {status: 200, body: last.body[:len(last.body)/2]},
		"page without its token": page("<IsTruncated>true</IsTruncated>"),
		"only delete markers":    page(continued),
	} {
		s := newStandIn(t)
		s.setHook(func(r *http.Request) *reply {
			switch {
			case s.requests == 2:
				return second
			case r.URL.Query().Has("continuation-token"):
				return last
			}
			return first
		})
		if got, err := s.open(t, "&region=here").List(t.Context(), "objects/"); err != nil || len(got) != 2 {
			t.Errorf("%s: got %v, %v; want two files", name, got, err)
		}
	}
}

func TestListingDecodesNamesOnlyIfTheyAreEncoded(t *testing.T) {
	t.Parallel()
	for encoding, want := range map[string]string{"<EncodingType>url</EncodingType>": "a b+", "": "a+b%2B"} {
		s := newStandIn(t)
		s.failRequest(1, &reply{status: 200,
			body: "<ListBucketResult>" + encoding + "<Contents><Key>nightly/a+b%2B</Key></Contents></ListBucketResult>"})
		got, err := s.open(t, "").ListAfter(t.Context(), "", "", 5)
		if err != nil || len(got) != 1 || got[0].Name != want {
			t.Errorf("with %q: got %v, %v; want %q", encoding, got, err, want)
		}
	}
}

func TestOnlyListingsMayKeepSilent(t *testing.T) {
	t.Parallel()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Query().Has("list-type") {
			wait.Sleep(r.Context(), 100*time.Millisecond)
			io.WriteString(w, "<ListBucketResult/>")
			return
		}
		<-r.Context().Done()
	}))
	defer server.Close()
	transport := newS3Transport(nil /* roots */)
	transport.normal.ResponseHeaderTimeout = time.Millisecond
	client := &http.Client{Transport: transport}

	if _, err := client.Get(server.URL + "/shop/a"); !os.IsTimeout(err) {
		t.Errorf("read: got %v, want a timeout", err)
	}
	response, err := client.Get(server.URL + "/shop/?list-type=2")
	must(t, err)
	response.Body.Close()
	if got := transport.patient.ResponseHeaderTimeout; got != 0 {
		t.Errorf("a listing must begin within %v, want no such limit", got)
	}
}

func TestPermanentFailuresEndAtOnce(t *testing.T) {
	t.Parallel()
	elsewhere := errorReply(301, "PermanentRedirect")
	elsewhere.region = "eu-west-1"
	for _, test := range []struct {
		failure  *reply
		text     string
		requests int
	}{
		{errorReply(403, "AccessDenied"), "AccessDenied", 1},
		{&reply{status: 403, body: "<html><body>Blocked<br></body></html>"}, "Forbidden", 1},
		{errorReply(404, "NoSuchBucket"), "NoSuchBucket", 1},
		{errorReply(507, "XMinioStorageFull"), "XMinioStorageFull", 1},
		{errorReply(301, "PermanentRedirect"), "PermanentRedirect", 1},
		{errorReply(403, "InvalidAccessKeyId"), "InvalidAccessKeyId", 2},
		{elsewhere, "region eu-west-1", 2},
	} {
		s := newStandIn(t)
		s.setHook(func(*http.Request) *reply { return test.failure })
		err := s.open(t, "&region=here").Delete(t.Context(), "objects/a")
		if err == nil || !strings.Contains(err.Error(), test.text) {
			t.Errorf("got %v, want an error with %q", err, test.text)
		}
		s.expectRequests(t, test.text, test.requests)
	}
}

// Google Cloud Storage responds in this way, also if the first attempt at the deletion has taken effect.
func TestDeletingAMissingObjectSucceeds(t *testing.T) {
	t.Parallel()
	s := newStandIn(t)
	s.setHook(func(*http.Request) *reply { return errorReply(404, "NoSuchKey") })
	must(t, s.open(t, "&region=here").Delete(t.Context(), "backups/a.pin"))
}

// Google Cloud Storage changes Accept-Encoding before it checks the signature. It and several other services reject
// AWS's newer checksums, or parameters that they do not know.
func TestRequestsUseOnlyWhatOtherServicesKnow(t *testing.T) {
	t.Parallel()
	s := newStandIn(t)
	s.setHook(func(r *http.Request) *reply {
		request := strings.ToLower(fmt.Sprint(r.URL, r.Header))
		for _, unknown := range []string{"accept-encoding;", "x-amz-checksum", "x-amz-trailer", "x-id=", "100-continue"} {
			if strings.Contains(request, unknown) {
				t.Errorf("%s %s contains %s", r.Method, request, unknown)
			}
		}
		if r.Method == http.MethodPut && r.Header.Get("Content-MD5") == "" {
			t.Error("an upload has no Content-MD5")
		}
		return nil
	})

	b := s.open(t, "&region=here")
	must(t, b.Put(t.Context(), "objects/a", make([]byte, 3<<20)))
	_, errGet := b.Get(t.Context(), "objects/a", 0, 3<<20)
	_, errList := b.List(t.Context(), "objects/")
	must(t, errGet, errList, b.Delete(t.Context(), "objects/a"))
}

func TestBucketIsFoundInItsRegion(t *testing.T) {
	const home = "eu-west-1"
	redirect := errorReply(301, "PermanentRedirect")
	redirect.region = home
	malformed := &reply{status: 400, body: "<Error><Code>AuthorizationHeaderMalformed</Code><Region>" + home + "</Region></Error>"}

	for _, rejection := range []*reply{redirect, malformed} {
		for _, setup := range []struct{ variable, query string }{{}, {variable: "us-east-2"}, {query: "&region=us-east-2"}} {
			t.Setenv("AWS_REGION", setup.variable)
			s := newStandIn(t)
			likeAWS := func(r *http.Request) *reply {
				if r.URL.Query().Has("location") {
					return errorReply(403, "AccessDenied") // the documented policy lacks s3:GetBucketLocation
				}
				if _, region := signer(r); region != home {
					return rejection
				}
				return nil
			}
			s.setHook(likeAWS)
			b := s.open(t, setup.query)
			must(t, b.Put(t.Context(), "objects/a", nil))

			s.setHook(likeAWS)
			must(t, b.Put(t.Context(), "objects/b", nil))
			s.expectRequests(t, fmt.Sprintf("the second write with %+v", setup), 1)
		}
	}
}

// acceptOnly makes a stand-in reject the requests that are not signed with a key.
func (s *standIn) acceptOnly(t *testing.T, want string) {
	s.setHook(func(r *http.Request) *reply {
		switch key, _ := signer(r); key {
		case want:
			return nil
		case "":
			t.Errorf("%s %s is anonymous", r.Method, r.URL)
		}
		return errorReply(403, "InvalidAccessKeyId")
	})
}

// useProfiles replaces the static credentials by a configuration file, and returns its path.
func useProfiles(t *testing.T, text string) string {
	path := filepath.Join(t.TempDir(), "config")
	must(t, os.WriteFile(path, []byte(text), 0o600))
	t.Setenv("AWS_CONFIG_FILE", path)
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	return path
}

func TestProfileAssumesItsRole(t *testing.T) {
	sts := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if key, _ := signer(r); key != "user" || !strings.HasSuffix(r.FormValue("RoleArn"), "role/backups") {
			t.Errorf("%q asks for %v, want the user to ask for the role", key, r.Form)
		}
		fmt.Fprintf(w, `<AssumeRoleResponse><AssumeRoleResult><Credentials>
			<AccessKeyId>role</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>
			<Expiration>%s</Expiration>
			</Credentials></AssumeRoleResult></AssumeRoleResponse>`, time.Now().Add(time.Hour).UTC().Format(time.RFC3339))
	}))
	defer sts.Close()
	t.Setenv("AWS_ENDPOINT_URL_STS", sts.URL)
	t.Setenv("AWS_PROFILE", "backups")
	useProfiles(t, "[default]\naws_access_key_id=user\naws_secret_access_key=s\n"+
		"[profile backups]\nrole_arn=arn:aws:iam::123456789012:role/backups\nsource_profile=default\n")

	s := newStandIn(t)
	s.acceptOnly(t, "role")
	must(t, s.open(t, "&region=here").Put(t.Context(), "objects/a", nil))
}

func TestKeysInEnvironmentIgnoreBrokenProfiles(t *testing.T) {
	useProfiles(t, "[default]\nrole_arn=arn:aws:iam::123456789012:role/other\nsource_profile=gone\n")
	t.Setenv("AWS_ACCESS_KEY_ID", "static")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "s")

	s := newStandIn(t)
	s.acceptOnly(t, "static")
	must(t, s.open(t, "&region=here").Put(t.Context(), "objects/a", nil))
}

func TestRotatedKeysNeedNoRestart(t *testing.T) {
	path := useProfiles(t, "")
	s := newStandIn(t)
	b := s.open(t, "&region=here")
	if err := b.Put(t.Context(), "objects/a", nil); err == nil || !strings.Contains(err.Error(), "no credentials") {
		t.Errorf("got %v, want an error about the credentials", err)
	}
	s.expectRequests(t, "without credentials", 0)

	for _, key := range []string{"first", "second"} {
		must(t, os.WriteFile(path, []byte("[default]\naws_secret_access_key=s\naws_access_key_id="+key), 0o600))
		s.acceptOnly(t, key)
		must(t, b.Put(t.Context(), "objects/a", nil))
	}
}

func TestFailedRefreshIsNoAnonymousRequest(t *testing.T) {
	var issuedKey atomic.Value // "" makes the issuer fail
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		if issuedKey.Load() == "" {
			http.Error(w, "the role is gone", http.StatusForbidden)
			return
		}
		fmt.Fprintf(w, `{"AccessKeyId":%q,"SecretAccessKey":"s","Token":"t","Expiration":%q}`,
			issuedKey.Load(), time.Now().Add(time.Hour).UTC().Format(time.RFC3339))
	}))
	defer issuer.Close()
	useProfiles(t, "")
	t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", issuer.URL)

	s := newStandIn(t)
	b := s.open(t, "&region=here")
	for _, key := range []string{"first", "", "second"} {
		issuedKey.Store(key)
		s.acceptOnly(t, cmp.Or(key, "none"))
		err := b.Put(t.Context(), "objects/a", nil)
		if key != "" {
			must(t, err)
		} else if err == nil || !strings.Contains(err.Error(), "no credentials") {
			t.Errorf("got %v, want an error about the credentials", err)
		}
	}
}
