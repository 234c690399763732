package bucket

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"os"
	"strings"

	"github.com/cenkalti/backoff/v5"
	"github.com/minio/minio-go/v7"

	"github.com/holdfast-io/holdfast/dataplane/backup"
)

// s3 is a prefix in a bucket of any service that speaks S3.
type s3 struct {
	service *s3Service
	bucket  string
	prefix  string // empty, or ends with a slash
}

// openS3 opens the bucket at an s3:// URL.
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
	service, err := newS3Service(address, region)
	if err != nil {
		return nil, err
	}

	prefix := strings.Trim(u.Path, "/")
	if prefix != "" {
		prefix += "/"
	}
	s := &s3{service: service, bucket: u.Host, prefix: prefix}

	// Calls may hang, because the files with the credentials are read without a context.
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

// retry sends a request about a file, and names that file in the error.
func (s *s3) retry(ctx context.Context, verb, name string, request s3Request) error {
	if err := s.service.retry(ctx, request); err != nil {
		return fmt.Errorf("%s s3://%s/%s%s: %w", verb, s.bucket, s.prefix, name, err)
	}
	return nil
}

// Put implements backup.Bucket.
func (s *s3) Put(ctx context.Context, name string, data []byte) error {
	return s.Upload(ctx, name, bytes.NewReader(data), int64(len(data)))
}

// Upload implements backup.Bucket. The service compares the MD5 of what it receives.
func (s *s3) Upload(ctx context.Context, name string, data io.ReaderAt, size int64) error {
	return s.retry(ctx, "write", name, func(ctx context.Context, client *minio.Client) error {
		_, err := client.PutObject(ctx, s.bucket, s.prefix+name, io.NewSectionReader(data, 0, size), size,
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
	return data, s.retry(ctx, "read", name, func(ctx context.Context, client *minio.Client) error {
		var options minio.GetObjectOptions
		if err := options.SetRange(offset, offset+size-1); err != nil {
			return err
		}
		body, info, _, err := minio.Core{Client: client}.GetObject(ctx, s.bucket, s.prefix+name, options)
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
	err = s.retry(ctx, "list", dir, func(ctx context.Context, client *minio.Client) error {
		files = map[string]backup.File{}
		for o := range client.ListObjectsIter(ctx, s.bucket, minio.ListObjectsOptions{Prefix: s.prefix + dir}) {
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
func (s *s3) ListAfter(ctx context.Context, prefix, after string, limit int) (files []backup.NamedFile, err error) {
	options := minio.ListObjectsOptions{Prefix: s.prefix + prefix, Recursive: true, MaxKeys: limit}
	if after != "" {
		options.StartAfter = s.prefix + after
	}

	err = s.retry(ctx, "list", prefix, func(ctx context.Context, client *minio.Client) error {
		files = nil
		for o := range client.ListObjectsIter(ctx, s.bucket, options) {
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

// Delete implements backup.Bucket. Unlike S3, Google Cloud Storage reports that an object is missing.
func (s *s3) Delete(ctx context.Context, name string) error {
	return ignoreMissing(s.retry(ctx, "delete", name, func(ctx context.Context, client *minio.Client) error {
		return client.RemoveObject(ctx, s.bucket, s.prefix+name, minio.RemoveObjectOptions{})
	}))
}
