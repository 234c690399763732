package bucket

import (
	"cmp"
	"context"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

const profileKeys = "aws_access_key_id = id\naws_secret_access_key = secret\n"

// setVariables sets the environment from words of the form NAME=VALUE.
func setVariables(t *testing.T, words string) {
	for word := range strings.FieldsSeq(words) {
		name, value, _ := strings.Cut(word, "=")
		t.Setenv(name, value)
	}
}

func openS3Bucket(t *testing.T, url string) *s3Bucket {
	t.Helper()
	b, err := Open(url)
	must(t, err)
	return b.(detached).bucket.(*s3Bucket)
}

// destinations deletes the object "a" without any network, and returns the URL and the signed region of each request.
// If home is not empty, the first response redirects to that region.
func destinations(t *testing.T, b *s3Bucket, home string) (string, error) {
	var seen []string
	respond := smithyhttp.ClientDoFunc(func(r *http.Request) (*http.Response, error) {
		_, region := signer(r)
		seen = append(seen, r.URL.String()+" "+region)

		response := &http.Response{StatusCode: http.StatusNoContent, Header: http.Header{}, Body: http.NoBody}
		if home != "" && len(seen) == 1 {
			response.StatusCode = http.StatusMovedPermanently
			response.Header.Set(regionHeader, home)
		}
		return response, nil
	})

	err := b.service.retry(t.Context(), func(ctx context.Context, client *s3.Client) error {
		object := &s3.DeleteObjectInput{Bucket: &b.bucket, Key: new("a")}
		_, err := client.DeleteObject(ctx, object, func(o *s3.Options) { o.HTTPClient = respond })
		return err
	})
	return strings.Join(seen, ", "), err
}

func TestRequestsGoWhereTheAWSToolsSendThem(t *testing.T) {
	const (
		endpoint = "endpoint_url = https://profile.test\n"
		services = "services = own\n[services own]\ns3 =\n  endpoint_url = https://services.test\n"
		ireland  = "https://shop.s3.eu-west-1.amazonaws.com/a eu-west-1"
		global   = "https://shop.s3.amazonaws.com/a us-east-1"
	)
	for name, test := range map[string]struct{ url, variables, profile, home, want string }{
		"no settings":        {want: global},
		"profile's region":   {profile: "region = eu-west-1", want: ireland},
		"AWS_DEFAULT_REGION": {variables: "AWS_DEFAULT_REGION=eu-west-1", profile: "region = us-east-2", want: ireland},
		"AWS_REGION":         {variables: "AWS_REGION=eu-west-1 AWS_DEFAULT_REGION=us-east-2", want: ireland},
		"URL's region":       {url: "s3://shop?region=eu-west-1", variables: "AWS_REGION=us-east-2", want: ireland},
		"redirect":           {home: "me-west-1", want: global + ", https://shop.s3.me-west-1.amazonaws.com/a me-west-1"},

		"future region": {url: "s3://shop?region=eu-east-9", want: "https://shop.s3.eu-east-9.amazonaws.com/a eu-east-9"},
		"China":         {url: "s3://shop?region=cn-north-1", want: "https://shop.s3.cn-north-1.amazonaws.com.cn/a cn-north-1"},
		"European Sovereign Cloud": {url: "s3://shop?region=eusc-de-east-1",
			want: "https://shop.s3.eusc-de-east-1.amazonaws.eu/a eusc-de-east-1"},
		"bucket with a dot": {url: "s3://my.shop", want: "https://s3.amazonaws.com/my.shop/a us-east-1"},

		"dual stack": {variables: "AWS_USE_DUALSTACK_ENDPOINT=true",
			want: "https://shop.s3.dualstack.us-east-1.amazonaws.com/a us-east-1"},
		"FIPS": {variables: "AWS_USE_FIPS_ENDPOINT=true", want: "https://shop.s3-fips.us-east-1.amazonaws.com/a us-east-1"},
		"both in the profile": {profile: "use_dualstack_endpoint = true\nuse_fips_endpoint = true",
			want: "https://shop.s3-fips.dualstack.us-east-1.amazonaws.com/a us-east-1"},
		"both with an endpoint": {variables: "AWS_USE_DUALSTACK_ENDPOINT=true AWS_USE_FIPS_ENDPOINT=true", profile: endpoint,
			want: "https://profile.test/shop/a us-east-1"},

		"profile's endpoint": {profile: endpoint + "region = eu-1", want: "https://profile.test/shop/a eu-1"},
		"services section":   {profile: endpoint + services, want: "https://services.test/shop/a us-east-1"},
		"named profile": {variables: "AWS_PROFILE=other", profile: "[profile other]\n" + profileKeys + endpoint,
			want: "https://profile.test/shop/a us-east-1"},
		"keys in the environment": {variables: "AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b", profile: endpoint,
			want: "https://profile.test/shop/a us-east-1"},
		"AWS_ENDPOINT_URL": {variables: "AWS_ENDPOINT_URL=https://all.test", profile: services,
			want: "https://all.test/shop/a us-east-1"},
		"AWS_ENDPOINT_URL_S3": {variables: "AWS_ENDPOINT_URL=https://all.test AWS_ENDPOINT_URL_S3=http://s3.test:9000/path",
			want: "http://s3.test:9000/path/shop/a us-east-1"},
		"URL's endpoint": {url: "s3://shop?endpoint=https://url.test", variables: "AWS_ENDPOINT_URL_S3=https://s3.test",
			want: "https://url.test/shop/a us-east-1"},
		"Amazon as an endpoint": {url: "s3://shop?region=me-west-1&endpoint=https://s3.me-west-1.amazonaws.com",
			want: "https://s3.me-west-1.amazonaws.com/shop/a me-west-1"},
		"region that is no host name": {url: "s3://shop?region=rack_1&endpoint=https://url.test", home: "rack_2",
			want: "https://url.test/shop/a rack_1, https://url.test/shop/a rack_2"},
		"Alibaba Cloud": {url: "s3://shop?endpoint=https://oss-cn-hangzhou.aliyuncs.com",
			want: "https://shop.oss-cn-hangzhou.aliyuncs.com/a us-east-1"},

		"endpoints ignored by a variable": {variables: "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true",
			profile: endpoint + services, want: global},
		"endpoints ignored by the profile": {variables: "AWS_ENDPOINT_URL=https://all.test AWS_ENDPOINT_URL_S3=https://s3.test",
			profile: "ignore_configured_endpoint_urls = true", want: global},
		"URL's endpoint is never ignored": {url: "s3://shop?endpoint=https://url.test",
			variables: "AWS_IGNORE_CONFIGURED_ENDPOINT_URLS=true", want: "https://url.test/shop/a us-east-1"},
	} {
		t.Run(name, func(t *testing.T) {
			useProfiles(t, "[default]\n"+profileKeys+test.profile)
			setVariables(t, test.variables)

			got, err := destinations(t, openS3Bucket(t, cmp.Or(test.url, "s3://shop")), test.home)
			if err != nil || got != test.want {
				t.Errorf("got %q, %v; want %q", got, err, test.want)
			}
		})
	}
}

func TestWrongSettingsSendNoRequest(t *testing.T) {
	for name, test := range map[string]struct{ variables, profile, want string }{
		"missing profile":            {variables: "AWS_PROFILE=gone", want: "gone"},
		"the same by its older name": {variables: "AWS_DEFAULT_PROFILE=gone", want: "gone"},
		"broken profile":             {profile: "endpoint_url = https://own.test\nrole_arn = a\nsource_profile = gone", want: "gone"},
		"missing services section":   {profile: "services = gone", want: "[services gone]"},
		"endpoint without scheme":    {profile: "endpoint_url = own.test:9000", want: "want https://"},
		"endpoint with a password":   {variables: "AWS_ENDPOINT_URL=https://id:secret@own.test", want: "has a user"},
		"missing CA bundle":          {variables: "AWS_CA_BUNDLE=gone.pem", want: "gone.pem"},
		"invalid region":             {variables: "AWS_REGION=eu/west", want: "region"},
	} {
		t.Run(name, func(t *testing.T) {
			useProfiles(t, "[default]\n"+test.profile)
			setVariables(t, "AWS_ACCESS_KEY_ID=a AWS_SECRET_ACCESS_KEY=b "+test.variables)

			got, err := destinations(t, openS3Bucket(t, "s3://shop"), "" /* home */)
			if got != "" {
				t.Errorf("a request went to %s", got)
			}
			if err == nil || !strings.Contains(err.Error(), test.want) || strings.Contains(err.Error(), "secret") {
				t.Errorf("got %v, want an error with %q and without the secret", err, test.want)
			}
		})
	}
}

func TestEndpointIsFixedOnceThereAreCredentials(t *testing.T) {
	s := newStandIn(t)
	path := useProfiles(t, "[default]\nendpoint_url = http://127.0.0.1:1")
	b := openS3Bucket(t, "s3://shop")
	if err := b.Put(t.Context(), "objects/a", nil); err == nil || !strings.Contains(err.Error(), "no credentials") {
		t.Errorf("got %v, want an error about the credentials", err)
	}

	must(t, os.WriteFile(path, []byte("[default]\n"+profileKeys+"endpoint_url = "+s.URL), 0o600))
	must(t, b.Put(t.Context(), "objects/a", nil))

	// The rejection of the old key makes the bucket read the profile again, but only for the new key.
	must(t, os.WriteFile(path, []byte("[default]\naws_access_key_id = new\naws_secret_access_key = s"), 0o600))
	s.acceptOnly(t, "new")
	must(t, b.Put(t.Context(), "objects/b", nil))
}

func TestCABundleIsTrusted(t *testing.T) {
	server := httptest.NewTLSServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {}))
	defer server.Close()
	bundle := filepath.Join(t.TempDir(), "ca.pem")
	must(t, os.WriteFile(bundle, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: server.Certificate().Raw}), 0o600))
	url := "s3://shop?endpoint=" + server.URL

	useProfiles(t, "[default]\n"+profileKeys+"ca_bundle = "+bundle)
	must(t, openS3Bucket(t, url).Put(t.Context(), "objects/a", nil))

	useProfiles(t, "[default]\n"+profileKeys)
	t.Setenv("AWS_CA_BUNDLE", bundle)
	must(t, openS3Bucket(t, url).Put(t.Context(), "objects/a", nil))
}

// useSilentIssuer supplies the credentials from an issuer that never responds to its first request, as a proxy can.
// The channel is closed when that request arrives.
func useSilentIssuer(t *testing.T, kind string) <-chan struct{} {
	expiry := time.Now().Add(time.Hour).UTC().Format(time.RFC3339)
	response := map[string]string{
		"container": `{"AccessKeyId":"a","SecretAccessKey":"s","Token":"t","Expiration":%q}`,
		"STS": `<AssumeRoleWithWebIdentityResponse><AssumeRoleWithWebIdentityResult><Credentials>
			<AccessKeyId>a</AccessKeyId><SecretAccessKey>s</SecretAccessKey><SessionToken>t</SessionToken>
			<Expiration>%s</Expiration></Credentials></AssumeRoleWithWebIdentityResult></AssumeRoleWithWebIdentityResponse>`,
	}[kind]

	arrived := make(chan struct{})
	var requests atomic.Int32
	issuer := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		io.Copy(io.Discard, r.Body)
		if requests.Add(1) == 1 {
			close(arrived)
			<-t.Context().Done()
		}
		fmt.Fprintf(w, response, expiry)
	}))
	t.Cleanup(issuer.Close)

	token := useProfiles(t, "") // any file will do
	if kind == "STS" {
		t.Setenv("AWS_ENDPOINT_URL_STS", issuer.URL)
		t.Setenv("AWS_ROLE_ARN", "arn:aws:iam::123456789012:role/backups")
		t.Setenv("AWS_WEB_IDENTITY_TOKEN_FILE", token)
	} else {
		t.Setenv("AWS_CONTAINER_CREDENTIALS_FULL_URI", issuer.URL)
	}
	return arrived
}

func TestUnansweredRequestForCredentialsIsRepeated(t *testing.T) {
	for _, kind := range []string{"STS", "container"} {
		t.Run(kind, func(t *testing.T) {
			useSilentIssuer(t, kind)
			b := openS3Bucket(t, "s3://shop?endpoint="+newStandIn(t).URL)
			b.service.settings.credentialsTimeout = time.Second

			ctx, cancel := context.WithTimeout(t.Context(), credentialsTimeout)
			defer cancel()
			must(t, b.Put(ctx, "objects/a", nil))
		})
	}
}

func TestCallDoesNotWaitForAbandonedCredentials(t *testing.T) {
	arrived := useSilentIssuer(t, "STS")
	b := openS3Bucket(t, "s3://shop?endpoint="+newStandIn(t).URL)
	b.service.settings.credentialsTimeout = time.Hour

	first, abandon := context.WithCancel(t.Context())
	go func() {
		<-arrived
		abandon()
	}()
	if err := b.Put(first, "objects/a", nil); err == nil {
		t.Error("a write succeeded without credentials")
	}

	second, cancel := context.WithTimeout(t.Context(), credentialsTimeout)
	defer cancel()
	must(t, b.Put(second, "objects/a", nil))
}
