package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/config"
	"github.com/aws/smithy-go/logging"
	"github.com/cenkalti/backoff/v5"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"
)

// AWS's SDK finds the credentials, and minio-go sends the requests. dataplane/backup/DESIGN.md explains why.

const (
	// attemptTimeout limits one request to S3, and also one operation on a directory bucket. Transferring an object of
	// 64 MiB in that time requires 220 KB/s.
	attemptTimeout = 5 * time.Minute
	// maxAttempts is how often a request is sent. The pauses between all attempts add up to about half a minute.
	maxAttempts = 10
	// callTimeout limits all attempts together. No attempt begins after backoff.DefaultMaxElapsedTime.
	callTimeout = backoff.DefaultMaxElapsedTime + attemptTimeout
)

var (
	// temporaryCodes are the client errors that a retry may cure, besides those of throttling.
	temporaryCodes = []string{"RequestTimeout", "IncompleteBody", "BadDigest", "OperationAborted"}
	// staleKeyCodes are the errors that follow when credentials have expired or were replaced.
	staleKeyCodes = []string{
		"ExpiredToken", "InvalidToken", "TokenRefreshRequired", "InvalidAccessKeyId", "SignatureDoesNotMatch",
	}
)

// s3Service sends requests to an endpoint, with current credentials and for the bucket's region.
type s3Service struct {
	endpoint  *url.URL
	transport http.RoundTripper

	region atomic.Pointer[string]     // as configured, until the service names another one; "" makes minio-go ask
	config atomic.Pointer[aws.Config] // nil until the first request, and after its credentials have failed
	client atomic.Pointer[s3Client]   // the client of the last request, or nil
}

// s3Client is a client with the settings that it cannot change.
type s3Client struct {
	*minio.Client
	region string
	keys   aws.Credentials
}

// s3Request is one attempt at an operation.
type s3Request func(context.Context, *minio.Client) error

func newS3Service(address, region string) (*s3Service, error) {
	if strings.ContainsAny(address, "@?#") { // the address may contain a secret
		return nil, errors.New("the endpoint has a user, a query or a fragment: " +
			"want https://HOST:PORT or http://HOST:PORT")
	}
	endpoint, err := url.Parse(address)
	isHTTP := err == nil && (endpoint.Scheme == "http" || endpoint.Scheme == "https")
	if !isHTTP || strings.Trim(endpoint.Path, "/") != "" {
		return nil, fmt.Errorf("endpoint %q: want https://HOST:PORT or http://HOST:PORT", address)
	}

	s := &s3Service{endpoint: endpoint}
	s.region.Store(&region)
	if s.transport, err = newS3Transport(endpoint.Scheme == "https"); err != nil {
		return nil, err
	}
	if _, err := s.clientFor(aws.Credentials{}); err != nil { // minio-go checks the host
		return nil, fmt.Errorf("endpoint %q: %w", address, err)
	}
	return s, nil
}

// credentials looks in the same places as the AWS tools. It never falls back to an anonymous request.
func (s *s3Service) credentials(ctx context.Context) (aws.Credentials, error) {
	// The SDK prefers these keys too, but first fails on any broken profile in files that it then would not use.
	if env, err := config.NewEnvConfig(); err == nil && env.Credentials.HasKeys() {
		return env.Credentials, nil
	}

	current := s.config.Load()
	if current == nil {
		regionOfSTS := cmp.Or(*s.region.Load(), "us-east-1")
		loaded, err := config.LoadDefaultConfig(ctx,
			config.WithDefaultRegion(regionOfSTS), config.WithLogger(logging.Nop{}))
		if err != nil {
			return aws.Credentials{}, err
		}
		current = &loaded
		s.config.Store(current)
	}

	keys, err := current.Credentials.Retrieve(ctx)
	if err != nil && ctx.Err() == nil {
		s.config.Store(nil) // an operator may repair the files without restarting the node
	}
	return keys, err
}

// clientFor reuses the last client if it can, because a client remembers the region that it has asked for.
func (s *s3Service) clientFor(keys aws.Credentials) (*s3Client, error) {
	region := *s.region.Load()
	if last := s.client.Load(); last != nil && last.region == region && last.keys == keys {
		return last, nil
	}

	client, err := minio.New(s.endpoint.Host, &minio.Options{
		Secure:     s.endpoint.Scheme == "https",
		Transport:  s.transport,
		Region:     region,
		MaxRetries: 1, // s3Service.retry retries instead, because minio-go does not retry after a truncated response
		Creds:      credentials.NewStaticV4(keys.AccessKeyID, keys.SecretAccessKey, keys.SessionToken),
	})
	if err != nil {
		return nil, err
	}
	created := &s3Client{Client: client, region: region, keys: keys}
	s.client.Store(created)
	return created, nil
}

// retry sends a request until it succeeds, or the service rejects it permanently.
func (s *s3Service) retry(ctx context.Context, request s3Request) error {
	delays := &backoff.ExponentialBackOff{
		InitialInterval:     100 * time.Millisecond,
		RandomizationFactor: 0.5,
		Multiplier:          2,
		MaxInterval:         10 * time.Second,
	}
	var lastFailure error
	var hasReloaded bool
	_, err := backoff.Retry(ctx, func() (none struct{}, _ error) {
		ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
		defer cancel()
		keys, err := s.credentials(ctx)
		if err != nil { // the SDK has already retried
			return none, backoff.Permanent(fmt.Errorf("no credentials; "+
				"set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or check the profile or the IAM role: %w", err))
		}
		client, err := s.clientFor(keys)
		if err != nil {
			return none, backoff.Permanent(err)
		}

		err = request(ctx, client.Client)
		if ctx.Err() == nil {
			lastFailure = err
		}

		switch s3Err := minio.ToErrorResponse(err); {
		case mayBeWrongRegion(s3Err) && s3Err.Region != client.region:
			s.region.Store(&s3Err.Region)
			return none, err
		case slices.Contains(staleKeyCodes, s3Err.Code) && !hasReloaded:
			hasReloaded = true
			s.config.Store(nil)
			return none, err
		}
		return none, classifyS3Error(err)
	}, backoff.WithBackOff(delays), backoff.WithMaxTries(maxAttempts))

	if errors.Is(err, context.DeadlineExceeded) && lastFailure != nil { // a timeout alone does not tell what to fix
		return fmt.Errorf("%w after: %s", err, lastFailure.Error())
	}
	return err
}

// mayBeWrongRegion reports whether an error names the bucket's region, with a status that a request for another region
// would receive.
func mayBeWrongRegion(s3Err minio.ErrorResponse) bool {
	return s3Err.Region != "" && (s3Err.StatusCode/100 == 3 || s3Err.StatusCode == http.StatusBadRequest)
}

// classifyS3Error marks the errors that a retry cannot cure as permanent, and translates those that backup.Bucket
// specifies.
func classifyS3Error(err error) error {
	s3Err := minio.ToErrorResponse(err)
	status := s3Err.StatusCode
	_, isThrottled := retry.DefaultThrottleErrorCodes[strings.TrimPrefix(s3Err.Code, "KMS.")]
	isTemporary := isThrottled || slices.Contains(temporaryCodes, s3Err.Code) ||
		status == http.StatusTooManyRequests || status == http.StatusRequestTimeout

	switch {
	case s3Err.Code == minio.NoSuchKey:
		return backoff.Permanent(fs.ErrNotExist)
	case status == http.StatusRequestedRangeNotSatisfiable:
		return backoff.Permanent(io.ErrUnexpectedEOF)
	case isTemporary:
		return err
	case status == http.StatusMovedPermanently && s3Err.Region != "":
		return backoff.Permanent(fmt.Errorf("the bucket is in region %s; use an endpoint there: %w", s3Err.Region, err))
	case status == http.StatusMovedPermanently || status/100 == 4 || status == http.StatusInsufficientStorage:
		return backoff.Permanent(err)
	default:
		return err
	}
}
