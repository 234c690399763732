package bucket

import (
	"bytes"
	"context"
	"crypto/md5" //nolint:gosec // S3 requires MD5 for Content-MD5, which only detects damage
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/cenkalti/backoff/v5"

	"github.com/holdfast-io/holdfast/dataplane/backup"
)

// maxPageKeys is the most names that S3 returns in one page of a listing.
const maxPageKeys = 1000

// s3Bucket is a prefix in a bucket of any service that speaks S3.
type s3Bucket struct {
	service *s3Service
	bucket  string
	prefix  string // empty, or ends with a slash
}

// openS3 opens the bucket at an s3:// URL. It reads no file and sends no request, because it has no time limit.
func openS3(text string) (backup.Bucket, error) {
	u, err := url.Parse(text)
	if err != nil || u.Host == "" || u.User != nil { // the errors never quote the text, which may contain a secret
		return nil, errors.New("the URL is not valid: want s3://BUCKET/PREFIX, " +
			"with the credentials in AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY")
	}
	if u.Fragment != "" {
		return nil, errors.New("the URL has a #, which would end it: write %23")
	}

	settings, err := parseS3Query(u.RawQuery)
	if err != nil {
		return nil, err
	}

	prefix := strings.Trim(u.Path, "/")
	if prefix != "" {
		prefix += "/"
	}
	s := &s3Bucket{service: &s3Service{settings: settings}, bucket: u.Host, prefix: prefix}

	// Calls may hang, because the files with the profiles are read without a context.
	return detach(s, "s3://"+s.bucket+"/"+s.prefix, callTimeout), nil
}

// retry sends a request about a file, and names that file in the error.
func (s *s3Bucket) retry(ctx context.Context, verb, name string, request s3Request) error {
	if err := s.service.retry(ctx, request); err != nil {
		return fmt.Errorf("%s s3://%s/%s%s: %w", verb, s.bucket, s.prefix, name, err)
	}
	return nil
}

// Put implements backup.Bucket.
func (s *s3Bucket) Put(ctx context.Context, name string, data []byte) error {
	return s.Upload(ctx, name, bytes.NewReader(data), int64(len(data)))
}

// Upload implements backup.Bucket. The service compares the MD5 of what it receives.
func (s *s3Bucket) Upload(ctx context.Context, name string, data io.ReaderAt, size int64) error {
	return s.retry(ctx, "write", name, func(ctx context.Context, client *s3.Client) error {
		sum := md5.New() //nolint:gosec // see the import
		if _, err := io.CopyN(sum, io.NewSectionReader(data, 0, size), size); err != nil {
			return backoff.Permanent(err)
		}

		_, err := client.PutObject(ctx, &s3.PutObjectInput{
			Bucket:        &s.bucket,
			Key:           new(s.prefix + name),
			Body:          io.NewSectionReader(data, 0, size),
			ContentLength: &size,
			ContentMD5:    new(base64.StdEncoding.EncodeToString(sum.Sum(nil))),
		})
		return err
	})
}

// Get implements backup.Bucket.
func (s *s3Bucket) Get(ctx context.Context, name string, offset, size int64) ([]byte, error) {
	if size == 0 {
		return nil, nil // HTTP cannot express an empty range
	}

	data := make([]byte, size)
	return data, s.retry(ctx, "read", name, func(ctx context.Context, client *s3.Client) error {
		object, err := client.GetObject(ctx, &s3.GetObjectInput{
			Bucket: &s.bucket,
			Key:    new(s.prefix + name),
			Range:  new(fmt.Sprintf("bytes=%d-%d", offset, offset+size-1)),
		})
		if err != nil {
			return err
		}
		defer object.Body.Close()

		if object.ContentLength != nil && *object.ContentLength < size {
			return backoff.Permanent(io.ErrUnexpectedEOF)
		}
		if _, err := io.ReadFull(object.Body, data); err != nil {
			return cutShort(err)
		}
		return nil
	})
}

// List implements backup.Bucket.
func (s *s3Bucket) List(ctx context.Context, dir string) (map[string]backup.File, error) {
	listed, err := s.list(ctx, dir, s3.ListObjectsV2Input{Delimiter: new("/")}, 0 /* limit */)
	if err != nil {
		return nil, err
	}

	files := make(map[string]backup.File, len(listed))
	for _, file := range listed {
		files[file.Name] = file.File
	}
	return files, nil
}

// ListAfter implements backup.Bucket.
func (s *s3Bucket) ListAfter(ctx context.Context, prefix, after string, limit int) ([]backup.NamedFile, error) {
	var query s3.ListObjectsV2Input
	if after != "" {
		query.StartAfter = new(s.prefix + after)
	}
	return s.list(ctx, prefix, query, limit)
}

// list returns the files with a prefix that match a query. A limit of 0 means no limit. The SDK's paginator is not
// used, because it takes a truncated page without a token for the last one.
func (s *s3Bucket) list(
	ctx context.Context, prefix string, query s3.ListObjectsV2Input, limit int,
) (files []backup.NamedFile, err error) {
	query.Bucket = &s.bucket
	query.Prefix = new(s.prefix + prefix)
	query.EncodingType = types.EncodingTypeUrl // XML cannot express every name
	if limit > 0 {
		query.MaxKeys = new(int32(min(limit, maxPageKeys)))
	}

	err = s.retry(ctx, "list", prefix, func(ctx context.Context, client *s3.Client) error {
		files = nil
		query.ContinuationToken = nil
		for {
			page, err := client.ListObjectsV2(ctx, &query)
			if err != nil {
				return err
			}
			if files, err = s.appendPage(files, page); err != nil {
				return err
			}

			switch {
			case limit > 0 && len(files) >= limit:
				files = files[:limit]
				return nil
			case !aws.ToBool(page.IsTruncated):
				return nil
			case aws.ToString(page.NextContinuationToken) == "":
				return errors.New("the listing is truncated, but has no continuation token")
			}
			query.ContinuationToken = page.NextContinuationToken
		}
	})
	if err != nil {
		return nil, err
	}
	return files, nil
}

// appendPage appends the files and the directories of one page of a listing.
func (s *s3Bucket) appendPage(files []backup.NamedFile, page *s3.ListObjectsV2Output) ([]backup.NamedFile, error) {
	objects := page.Contents
	for _, dir := range page.CommonPrefixes {
		objects = append(objects, types.Object{Key: dir.Prefix})
	}

	for _, object := range objects {
		key := aws.ToString(object.Key)
		if page.EncodingType == types.EncodingTypeUrl { // some services ignore the request to encode
			var err error
			if key, err = url.QueryUnescape(key); err != nil {
				return nil, err
			}
		}
		file := backup.File{Size: aws.ToInt64(object.Size), Modified: aws.ToTime(object.LastModified)}
		files = append(files, backup.NamedFile{Name: strings.TrimPrefix(key, s.prefix), File: file})
	}
	return files, nil
}

// Delete implements backup.Bucket. Unlike S3, Google Cloud Storage reports that an object is missing.
func (s *s3Bucket) Delete(ctx context.Context, name string) error {
	return ignoreMissing(s.retry(ctx, "delete", name, func(ctx context.Context, client *s3.Client) error {
		_, err := client.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &s.bucket, Key: new(s.prefix + name)})
		return err
	}))
}
