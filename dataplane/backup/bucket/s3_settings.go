package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	awshttp "github.com/aws/aws-sdk-go-v2/aws/transport/http"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/aws-sdk-go-v2/credentials/endpointcreds"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go/logging"
)

// credentialsTimeout limits one request for credentials, which the SDK sends up to three times. The SDK detaches such a
// request from its caller's context, and lets all later callers wait for it.
const credentialsTimeout = 20 * time.Second

// s3Settings decides where requests go. Its fields come from the URL, and take precedence over the environment and the
// profile, as the flags of the AWS CLI do. The SDK reads and applies everything else.
type s3Settings struct {
	region   string
	endpoint string

	credentialsTimeout time.Duration // tests shorten it
}

// parseS3Query returns the settings in the query of an s3:// URL.
func parseS3Query(rawQuery string) (s3Settings, error) {
	query, err := url.ParseQuery(rawQuery)
	isMalformed := err != nil // query still contains the valid parameters
	if len(query["region"]) > 1 || len(query["endpoint"]) > 1 {
		return s3Settings{}, errors.New("the URL repeats a parameter: want at most one endpoint and one region")
	}
	s := s3Settings{region: query.Get("region"), endpoint: query.Get("endpoint"), credentialsTimeout: credentialsTimeout}

	query.Del("region")
	query.Del("endpoint")
	if isMalformed || len(query) > 0 {
		return s3Settings{}, errors.New("the URL has an unknown parameter: want only endpoint and region")
	}

	if s.endpoint != "" {
		endpoint, err := parseEndpoint(s.endpoint)
		if err != nil {
			return s3Settings{}, err
		}
		if strings.Trim(endpoint.Path, "/") != "" { // this is most likely the bucket, in the wrong place
			return s3Settings{}, fmt.Errorf("endpoint %q: %s", s.endpoint, wantEndpoint)
		}
	}
	return s, nil
}

const wantEndpoint = "want https://HOST:PORT or http://HOST:PORT"

func parseEndpoint(address string) (*url.URL, error) {
	if strings.ContainsAny(address, "@?#") { // the address may contain a secret
		return nil, errors.New("the endpoint has a user, a query or a fragment: " + wantEndpoint)
	}
	endpoint, err := url.Parse(address)
	isHTTP := err == nil && (endpoint.Scheme == "http" || endpoint.Scheme == "https")
	if !isHTTP || endpoint.Hostname() == "" {
		return nil, fmt.Errorf("endpoint %q: %s", address, wantEndpoint)
	}
	return endpoint, nil
}

// load reads the environment and the profile. It hangs if a file is on a dead mount.
func (s s3Settings) load(ctx context.Context) (aws.Config, error) {
	client := awshttp.NewBuildableClient().WithTimeout(s.credentialsTimeout)
	options := []func(*config.LoadOptions) error{
		config.WithDefaultRegion(cmp.Or(s.region, "us-east-1")), // this region is only for STS
		config.WithLogger(logging.Nop{}),
		config.WithHTTPClient(client),
		config.WithEndpointCredentialOptions(func(o *endpointcreds.Options) { o.HTTPClient = client }),
	}

	loaded, err := config.LoadDefaultConfig(ctx, options...)
	if err == nil {
		err = checkProfile(loaded)
	}
	if err != nil && s.canIgnoreProfile() {
		options = append(options, config.WithSharedConfigFiles([]string{}), config.WithSharedCredentialsFiles([]string{}))
		return config.LoadDefaultConfig(ctx, options...)
	}
	return loaded, err
}

// canIgnoreProfile reports whether the keys and the endpoint are both known without the profile. Otherwise a broken
// profile must be an error, because ignoring its endpoint would send the backup to Amazon.
func (s s3Settings) canIgnoreProfile() bool {
	env, err := config.NewEnvConfig()
	endpoint := cmp.Or(s.endpoint, os.Getenv("AWS_ENDPOINT_URL_S3"), env.BaseEndpoint)
	return err == nil && env.Credentials.HasKeys() && endpoint != ""
}

// checkProfile rejects references to missing sections, as the AWS CLI does. The SDK would use Amazon's endpoint.
func checkProfile(loaded aws.Config) error {
	env, profile := sources(loaded)
	switch {
	case env.SharedConfigProfile != "" && profile.Profile == "": // the SDK checks AWS_PROFILE, but not its older name
		return fmt.Errorf("profile %s does not exist", env.SharedConfigProfile)
	case profile.ServicesSectionName != "" && len(profile.Services.ServiceValues) == 0:
		return fmt.Errorf("profile %s: the section [services %s] is missing or empty",
			profile.Profile, profile.ServicesSectionName)
	}
	return nil
}

// sources returns what the SDK has read for a configuration.
func sources(loaded aws.Config) (env config.EnvConfig, profile config.SharedConfig) {
	for _, source := range loaded.ConfigSources {
		switch source := source.(type) {
		case config.EnvConfig:
			env = source
		case config.SharedConfig:
			profile = source
		}
	}
	return env, profile
}

// clientOptions returns the options of a client for a loaded configuration.
func (s s3Settings) clientOptions(loaded aws.Config) (s3.Options, error) {
	o := s3.NewFromConfig(loaded).Options()

	// Without a region, the AWS CLI asks s3.amazonaws.com and signs for us-east-1.
	env, profile := sources(loaded)
	o.Region = cmp.Or(s.region, env.Region, profile.Region, "aws-global")

	if address := cmp.Or(s.endpoint, aws.ToString(o.BaseEndpoint)); address != "" {
		endpoint, err := parseEndpoint(address)
		if err != nil {
			return o, err
		}

		// The AWS CLI uses an endpoint as it is written, whereas the SDK would put the bucket into the host, and fail
		// if dual stack or FIPS is requested. Alibaba Cloud accepts the bucket only in the host.
		o.BaseEndpoint = &address
		o.UsePathStyle = !strings.HasSuffix(endpoint.Hostname(), ".aliyuncs.com")
		o.EndpointOptions.UseDualStackEndpoint = aws.DualStackEndpointStateDisabled
		o.EndpointOptions.UseFIPSEndpoint = aws.FIPSEndpointStateDisabled
	}

	// The client that load has given to the SDK now has the CAs of AWS_CA_BUNDLE or ca_bundle, if there are any.
	roots := loaded.HTTPClient.(*awshttp.BuildableClient).GetTransport().TLSClientConfig.RootCAs
	o.HTTPClient = newS3Transport(roots).client()
	o.Retryer = aws.NopRetryer{} // s3Service retries instead, because the SDK does not retry a truncated download

	// Several services reject AWS's newer checksums, or mishandle "Expect: 100-continue".
	o.RequestChecksumCalculation = aws.RequestChecksumCalculationWhenRequired
	o.ResponseChecksumValidation = aws.ResponseChecksumValidationWhenRequired
	o.ContinueHeaderThresholdBytes = -1
	return o, nil
}
