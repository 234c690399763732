package bucket

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/aws/retry"
	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/smithy-go"
	smithyhttp "github.com/aws/smithy-go/transport/http"
	"github.com/cenkalti/backoff/v5"
)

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
	settings s3Settings

	config atomic.Pointer[aws.Config] // nil until the first request, and after its credentials have failed
	// options come from the first configuration that has yielded credentials. Later ones supply only credentials,
	// because a changed or unreadable profile must not send the rest of a backup to another endpoint.
	options atomic.Pointer[s3.Options]
	region  atomic.Pointer[string] // nil until the service names another region than the configured one
}

// s3Request is one attempt at an operation.
type s3Request func(context.Context, *s3.Client) error

// client returns a client for one attempt, and the region for which it signs. It never falls back to anonymous requests.
func (s *s3Service) client(ctx context.Context) (_ *s3.Client, region string, _ error) {
	current := s.config.Load()
	if current == nil {
		loaded, err := s.settings.load(ctx)
		if err != nil {
			return nil, "", fmt.Errorf("read the AWS profile and environment: %w", err)
		}
		current = &loaded
		s.config.Store(current)
	}

	keys, err := current.Credentials.Retrieve(ctx)
	if err != nil {
		// The next call starts afresh, because an operator may repair the files without restarting the node, and
		// because the SDK would make that call wait for a retrieval that hangs.
		s.config.CompareAndSwap(current, nil)
		return nil, "", fmt.Errorf("no credentials; "+
			"set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or check the profile or the IAM role: %w", err)
	}

	if s.options.Load() == nil {
		options, err := s.settings.clientOptions(*current)
		if err != nil {
			s.config.CompareAndSwap(current, nil)
			return nil, "", err
		}
		s.options.CompareAndSwap(nil, &options)
	}

	o := *s.options.Load()
	o.Credentials = credentials.StaticCredentialsProvider{Value: keys}
	region = cmp.Or(aws.ToString(s.region.Load()), o.Region)
	o.Region = region

	// MinIO allows underscores in a region. The SDK wants a host name even if the region is only part of the signature.
	signer := portableSigner{HTTPSignerV4: o.HTTPSignerV4}
	if o.BaseEndpoint != nil && strings.Contains(region, "_") {
		o.Region = strings.ReplaceAll(region, "_", "-")
		signer.region = region
	}
	o.HTTPSignerV4 = signer
	o.AuthSchemes = nil // New builds them again, with that signer
	return s3.New(o), region, nil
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
		client, region, err := s.client(ctx)
		if err != nil { // the SDK has already retried
			return none, backoff.Permanent(err)
		}

		err = fromSDKError(request(ctx, client))
		if ctx.Err() == nil {
			lastFailure = err
		}

		rejection, isRejected := errors.AsType[*s3Error](err)
		switch {
		case !isRejected:
			return none, err
		case rejection.mayBeWrongRegion() && rejection.region != region:
			s.region.Store(&rejection.region)
			return none, err
		case slices.Contains(staleKeyCodes, rejection.code) && !hasReloaded:
			hasReloaded = true
			s.config.Store(nil)
			return none, err
		}
		return none, rejection.classify()
	}, backoff.WithBackOff(delays), backoff.WithMaxTries(maxAttempts))

	if errors.Is(err, context.DeadlineExceeded) && lastFailure != nil { // a timeout alone does not tell what to fix
		return fmt.Errorf("%w after: %s", err, lastFailure.Error())
	}
	return err
}

// s3Error is a response that rejects a request.
type s3Error struct {
	status  int
	code    string // empty if the body is not an error of S3
	message string
	region  string // the bucket's region, if the response names it
}

// Error implements error.
func (e *s3Error) Error() string {
	text := cmp.Or(e.message, http.StatusText(e.status))
	return fmt.Sprintf("%s (%s)", text, strings.TrimSpace(fmt.Sprint(e.status, " ", e.code)))
}

// fromSDKError turns a rejection into an s3Error, and removes the SDK's long prefixes from its other errors.
func fromSDKError(err error) error {
	operation, isFromSDK := errors.AsType[*smithy.OperationError](err)
	if !isFromSDK {
		return err
	}

	failure, wasSent := errors.AsType[*smithyhttp.ResponseError](err)
	switch {
	case errors.Is(err, context.DeadlineExceeded) && !wasSent:
		return operation.Err
	case !wasSent: // the settings are invalid, for example the region
		return backoff.Permanent(operation.Err)
	case failure.HTTPStatusCode() == 0: // no response has arrived
		return failure.Err
	case failure.HTTPStatusCode() < http.StatusMultipleChoices: // the cause is not wrapped, as in cutShort
		return errors.New("the response is not valid: " + failure.Err.Error())
	}

	rejection := &s3Error{status: failure.HTTPStatusCode(), region: failure.Response.Header.Get(regionHeader)}
	if cause, hasCode := errors.AsType[smithy.APIError](err); hasCode {
		rejection.code = cause.ErrorCode()
		rejection.message = cause.ErrorMessage()
	}
	return rejection
}

// mayBeWrongRegion reports whether the error names the bucket's region, with a status that a request for another region
// would receive.
func (e *s3Error) mayBeWrongRegion() bool {
	return e.region != "" && (e.status/100 == 3 || e.status == http.StatusBadRequest)
}

// classify marks the errors that a retry cannot cure as permanent, and translates those that backup.Bucket specifies.
func (e *s3Error) classify() error {
	_, isThrottled := retry.DefaultThrottleErrorCodes[strings.TrimPrefix(e.code, "KMS.")]
	isTemporary := isThrottled || slices.Contains(temporaryCodes, e.code) ||
		e.status == http.StatusTooManyRequests || e.status == http.StatusRequestTimeout

	switch {
	case e.code == "NoSuchKey":
		return backoff.Permanent(fs.ErrNotExist)
	case e.status == http.StatusRequestedRangeNotSatisfiable:
		return backoff.Permanent(io.ErrUnexpectedEOF)
	case isTemporary:
		return e
	case e.status == http.StatusMovedPermanently && e.region != "":
		return backoff.Permanent(fmt.Errorf("the bucket is in region %s; use an endpoint there: %w", e.region, e))
	case e.status == http.StatusMovedPermanently || e.status/100 == 4 || e.status == http.StatusInsufficientStorage:
		return backoff.Permanent(e)
	default:
		return e
	}
}
