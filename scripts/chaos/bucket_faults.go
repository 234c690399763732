package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/aws/aws-sdk-go-v2/credentials"
	"github.com/aws/aws-sdk-go-v2/service/s3"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// A bucketRoute is the way in which one cluster reaches the repository. It can fail while other routes work.
type bucketRoute interface {
	url() string
	// outages lists the ways in which the route can fail.
	outages() []bucketState
	set(bucketState) error
	close()
}

// bucketState completes the sentence "the bucket ...".
type bucketState string

const (
	bucketWorks          bucketState = "works"
	bucketUnmounted      bucketState = "is an empty mount point"
	bucketFails          bucketState = "fails all requests"
	bucketLosesResponses bucketState = "executes requests, but loses the responses"
	bucketHangs          bucketState = "hangs, and then executes even the abandoned requests"
)

// breakBucket makes the repository unreachable for a while.
func (n *nemesis) breakBucket(ctx context.Context, kind string) error {
	outages := n.bucket.outages()
	state := outages[n.random.IntN(len(outages))]
	defer n.record(kind, "the bucket "+string(state))()

	if err := n.bucket.set(state); err != nil {
		return err
	}
	n.sleepBetween(ctx, time.Second, 8*time.Second)
	return n.bucket.set(bucketWorks)
}

// mount is a route to a directory. It is a symbolic link, which points elsewhere during an outage.
type mount struct{ link, repository string }

func (m mount) url() string            { return m.link }
func (m mount) outages() []bucketState { return []bucketState{bucketUnmounted, bucketFails} }
func (m mount) close()                 {}

func (m mount) set(state bucketState) error {
	mountPoint := m.link + "-unmounted"
	targets := map[bucketState]string{bucketWorks: m.repository, bucketUnmounted: mountPoint, bucketFails: os.DevNull}
	next := m.link + ".next"
	return errors.Join(os.MkdirAll(mountPoint, 0o700), os.Symlink(targets[state], next), os.Rename(next, m.link))
}

const (
	s3Bucket = "backups"
	// minioAccount is both the name and the password of MinIO's default user.
	minioAccount = "minioadmin"
)

func s3URL(address string) string {
	return fmt.Sprintf("s3://%s/chaos?region=us-east-1&endpoint=http://%s", s3Bucket, address)
}

// withMinIO runs an S3 server with an empty bucket while use runs.
func withMinIO(ctx context.Context, binary, dir string, use func(address string) error) error {
	addresses, err := cluster.FreeAddresses(2)
	if err != nil {
		return err
	}
	server := &cluster.Process{Name: "minio", Log: filepath.Join(dir, "minio.log"), Args: []string{
		"env", "MINIO_UPDATE=off", "MINIO_BROWSER=off", binary, "server",
		"--address", addresses[0], "--console-address", addresses[1],
		"--certs-dir", filepath.Join(dir, "minio-certs"), filepath.Join(dir, "minio"),
	}}
	if err := server.Start(); err != nil {
		return err
	}
	defer server.Stop(5 * time.Second)

	client := s3.New(s3.Options{
		BaseEndpoint: new("http://" + addresses[0]),
		UsePathStyle: true,
		Region:       "us-east-1",
		Credentials:  credentials.NewStaticCredentialsProvider(minioAccount, minioAccount, ""),
	})
	starting, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	err = wait.Until(starting, "MinIO creates a bucket", func(ctx context.Context) error {
		_, err := client.CreateBucket(ctx, &s3.CreateBucketInput{Bucket: new(s3Bucket)})
		return err
	})
	if err != nil {
		return fmt.Errorf("%w\n%s", err, server.LogTail(10))
	}
	return use(addresses[0])
}

// s3Proxy is a route to an S3 server.
type s3Proxy struct {
	server  *httptest.Server
	forward *httputil.ReverseProxy
	state   atomic.Value // a bucketState
}

func startS3Proxy(host, target string) (*s3Proxy, error) {
	listener, err := net.Listen("tcp", net.JoinHostPort(host, "0"))
	if err != nil {
		return nil, err
	}

	p := &s3Proxy{forward: httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: target})}
	p.server = &httptest.Server{Listener: listener, Config: &http.Server{Handler: p}}
	p.server.Start()
	return p, nil
}

func (p *s3Proxy) url() string { return s3URL(p.server.Listener.Addr().String()) }
func (p *s3Proxy) close()      { p.server.Close() }

func (p *s3Proxy) outages() []bucketState {
	return []bucketState{bucketFails, bucketLosesResponses, bucketHangs}
}

func (p *s3Proxy) set(state bucketState) error {
	p.state.Store(state)
	return nil
}

// ServeHTTP passes a request on, unless the route has failed.
func (p *s3Proxy) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	// Detach the request from its connection, so that it can take effect after its sender has died.
	body, err := io.ReadAll(r.Body)
	if err != nil {
		panic(http.ErrAbortHandler)
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(r.Context()), time.Minute)
	defer cancel()
	r = r.WithContext(ctx)
	r.Body = io.NopCloser(bytes.NewReader(body))

	for p.state.Load() == bucketHangs && ctx.Err() == nil {
		wait.Sleep(ctx, 50*time.Millisecond)
	}
	switch p.state.Load() {
	case bucketFails:
		w.WriteHeader(http.StatusServiceUnavailable)
	case bucketLosesResponses:
		p.forward.ServeHTTP(httptest.NewRecorder(), r)
		panic(http.ErrAbortHandler)
	default:
		p.forward.ServeHTTP(w, r)
	}
}
