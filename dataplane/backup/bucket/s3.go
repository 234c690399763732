package bucket

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/cenkalti/backoff/v5"
	"github.com/minio/minio-go/v7"
	"github.com/minio/minio-go/v7/pkg/credentials"

	"github.com/holdfast-io/holdfast/dataplane/backup"
)

const (
	// attemptTimeout limits one request to S3, and also one operation on a directory bucket. Transferring an object of
	// 64 MiB in that time requires 220 KB/s.
	attemptTimeout = 5 * time.Minute
	// maxAttempts is how often a request is sent. The pauses between all attempts add up to about half a minute.
	maxAttempts = 10
	// callTimeout limits all attempts together. No attempt begins after backoff.DefaultMaxElapsedTime.
	callTimeout = backoff.DefaultMaxElapsedTime + attemptTimeout
	// metadataTimeout limits the request for the credentials of the machine's IAM role, which hangs outside AWS.
	metadataTimeout = 3 * time.Second
)

// s3 is a prefix in a bucket of any service that speaks S3.
type s3 struct {
	client *minio.Client
	bucket string
	prefix string // empty, or ends with a slash
}

// openS3 opens the bucket at an s3:// URL. It looks for credentials in the same places as the AWS tools.
func openS3(text string) (backup.Bucket, error) {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.User != nil { // the errors never quote the text, which may contain a secret
		return nil, errors.New("the URL is not valid: want s3://BUCKET/PREFIX, " +
			"with the credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}
	if u.Fragment != "" {
		return nil, errors.New("the URL has a #, which would end it: write %23")
	}

	region, address, err := parseS3Query(u.RawQuery)
	if err != nil {
		return nil, err
	}
	client, err := newS3Client(address, region)
	if err != nil {
		return nil, err
	}

	prefix := strings.Trim(u.Path, "/")
	if prefix != "" {
		prefix += "/"
	}
	s := &s3{client: client, bucket: u.Host, prefix: prefix}

	// Calls may hang, because the client reads credential files, and runs a credential_process, without a context.
	return detach(s, "s3://"+s.bucket+"/"+s.prefix, callTimeout), nil
}

// parseS3Query returns the region and the address of the endpoint, from the URL's query or else from the environment.
func parseS3Query(rawQuery string) (region, address string, _ error) {
	query, err := url.ParseQuery(rawQuery)
	isMalformed := err != nil // query still contains the valid parameters
	if len(query["region"]) > 1 || len(query["endpoint"]) > 1 {
		return "", "", errors.New("the URL repeats a parameter: want at most one endpoint and one region")
	}

	region = cmp.Or(query.Get("region"), os.Getenv("AWS_REGION"))
	address = cmp.Or(
		query.Get("endpoint"),
		os.Getenv("AWS_ENDPOINT_URL_S3"),
		os.Getenv("AWS_ENDPOINT_URL"),
		"https://s3.amazonaws.com")

	query.Del("region")
	query.Del("endpoint")
	if isMalformed || len(query) > 0 {
		return "", "", errors.New("the URL has an unknown parameter: want only endpoint and region")
	}
	return region, address, nil
}

func newS3Client(address, region string) (*minio.Client, error) {
	if strings.ContainsAny(address, "@?#") { // the address may contain a secret
		return nil, errors.New("the endpoint has a user, a query or a fragment: " +
			"want https://HOST:PORT or http://HOST:PORT")
	}
	endpoint, err := url.Parse(address)
	isHTTP := err == nil && (endpoint.Scheme == "http" || endpoint.Scheme == "https")
	if !isHTTP || strings.Trim(endpoint.Path, "/") != "" {
		return nil, fmt.Errorf("endpoint %q: want https://HOST:PORT or http://HOST:PORT", address)
	}

	client, err := minio.New(endpoint.Host, &minio.Options{
		Secure:     endpoint.Scheme == "https",
		Region:     region,
		MaxRetries: 1, // s3.retry retries instead, because minio-go does not retry after a truncated response
		Creds: credentials.NewChainCredentials([]credentials.Provider{
			&credentials.EnvAWS{},
			&credentials.FileAWSCredentials{},
			&credentials.IAM{Client: &http.Client{Timeout: metadataTimeout}},
		}),
	})
	if err != nil {
		return nil, fmt.Errorf("endpoint %q: %w", address, err)
	}
	return client, nil
}

// retry sends a request until it succeeds, or the service rejects it permanently.
func (s *s3) retry(ctx context.Context, verb, name string, request func(context.Context) error) error {
	delays := &backoff.ExponentialBackOff{
		InitialInterval:     100 * time.Millisecond,
		RandomizationFactor: 0.5,
		Multiplier:          2,
		MaxInterval:         10 * time.Second,
	}
	var lastFailure error
	_, err := backoff.Retry(ctx, func() (none struct{}, err error) {
		ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
		defer cancel()
		err = request(ctx)
		if ctx.Err() == nil {
			lastFailure = err
		}
		return none, classifyS3Error(err)
	}, backoff.WithBackOff(delays), backoff.WithMaxTries(maxAttempts))

	if errors.Is(err, context.DeadlineExceeded) && lastFailure != nil { // a timeout alone does not tell what to fix
		err = fmt.Errorf("%w after: %s", err, lastFailure.Error())
	}
	if err != nil {
		return fmt.Errorf("%s s3://%s/%s%s: %w", verb, s.bucket, s.prefix, name, err)
	}
	return nil
}

// classifyS3Error marks the errors that a retry cannot cure as permanent, and translates those that backup.Bucket
// specifies.
func classifyS3Error(err error) error {
	s3Err := minio.ToErrorResponse(err)
	isThrottled := s3Err.StatusCode == http.StatusTooManyRequests
	isInterrupted := s3Err.Code == "RequestTimeout" || s3Err.Code == "IncompleteBody"
	isClientError := s3Err.StatusCode/100 == 4

	switch {
	case s3Err.Code == minio.NoSuchKey:
		return backoff.Permanent(fs.ErrNotExist)
	case s3Err.StatusCode == http.StatusRequestedRangeNotSatisfiable:
		return backoff.Permanent(io.ErrUnexpectedEOF)
	case isThrottled || isInterrupted:
		return err // unlike other client errors, these are worth a retry
	case isClientError || s3Err.StatusCode == http.StatusInsufficientStorage:
		return backoff.Permanent(err)
	default:
		return err
	}
}

// Put implements backup.Bucket.
func (s *s3) Put(ctx context.Context, name string, data []byte) error {
	return s.Upload(ctx, name, bytes.NewReader(data), int64(len(data)))
}

// Upload implements backup.Bucket. The service compares the MD5 of what it receives.
func (s *s3) Upload(ctx context.Context, name string, data io.ReaderAt, size int64) error {
	return s.retry(ctx, "write", name, func(ctx context.Context) error {
		_, err := s.client.PutObject(ctx, s.bucket, s.prefix+name, io.NewSectionReader(data, 0, size), size,
			minio.PutObjectOptions{DisableMultipart: true, SendContentMd5: true, DisableContentSha256: true})
		return err
	})
}

// Get implements backup.Bucket.
func (s *s3) Get(ctx context.Context, name string, offset, size int64) ([]byte, error) {
	if size == 0 {
		return nil, nil // HTTP cannot express an empty range
	}

	data := make([]byte, size)
	return data, s.retry(ctx, "read", name, func(ctx context.Context) error {
		var options minio.GetObjectOptions
		if err := options.SetRange(offset, offset+size-1); err != nil {
			return err
		}
		body, info, _, err := minio.Core{Client: s.client}.GetObject(ctx, s.bucket, s.prefix+name, options)
		if err != nil {
			return err
		}
		defer body.Close()

		isSizeKnown := info.Size >= 0
		if isSizeKnown && info.Size < size {
			return backoff.Permanent(io.ErrUnexpectedEOF)
		}
		if _, err := io.ReadFull(body, data); err != nil {
			// The error is not wrapped, because callers take io.ErrUnexpectedEOF to mean that the file is too short.
			return errors.New("the response was cut short: " + err.Error())
		}
		return nil
	})
}

// List implements backup.Bucket.
func (s *s3) List(ctx context.Context, dir string) (files map[string]backup.File, err error) {
	err = s.retry(ctx, "list", dir, func(ctx context.Context) error {
		files = map[string]backup.File{}
		for o := range s.client.ListObjectsIter(ctx, s.bucket, minio.ListObjectsOptions{Prefix: s.prefix + dir}) {
			if o.Err != nil {
				return o.Err
			}
			files[strings.TrimPrefix(o.Key, s.prefix)] = backup.File{Size: o.Size, Modified: o.LastModified}
		}
		return ctx.Err() // a cancellation ends the iterator without an error, and leaves the listing incomplete
	})
	if err != nil {
		return nil, err
	}
	return files, nil
}

// ListAfter implements backup.Bucket.
func (s *s3) ListAfter(ctx context.Context, dir, after string, limit int) (files []backup.NamedFile, err error) {
	options := minio.ListObjectsOptions{Prefix: s.prefix + dir, Recursive: true, MaxKeys: limit}
	if after != "" {
		options.StartAfter = s.prefix + after
	}

	err = s.retry(ctx, "list", dir, func(ctx context.Context) error {
		files = nil
		for o := range s.client.ListObjectsIter(ctx, s.bucket, options) {
			if o.Err != nil {
				return o.Err
			}
			file := backup.File{Size: o.Size, Modified: o.LastModified}
			files = append(files, backup.NamedFile{Name: strings.TrimPrefix(o.Key, s.prefix), File: file})
			if len(files) == limit {
				break
			}
		}
		return ctx.Err() // as in List
	})
	if err != nil {
		return nil, err
	}
	return files, nil
}

// Delete implements backup.Bucket.
func (s *s3) Delete(ctx context.Context, name string) error {
	return s.retry(ctx, "delete", name, func(ctx context.Context) error {
		return s.client.RemoveObject(ctx, s.bucket, s.prefix+name, minio.RemoveObjectOptions{})
	})
}
