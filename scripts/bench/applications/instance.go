package main

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/cookiejar"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// application is a web server that keeps items, such as sessions or files, in Redis.
type application interface {
	// configure prepares a start in a directory, and returns the command line.
	configure(ctx context.Context, dir, httpAddr, redisAddr string) ([]string, error)
	write(context.Context, *item) error
	read(context.Context, *item) error
}

// instance is an application with its process, and the items that it has acknowledged.
type instance struct {
	application
	process   *cluster.Process
	dir, addr string

	mu      sync.Mutex // mu guards the fields below while users work
	items   []*item
	slowest time.Duration // the longest write since the last verify
}

type instances []*instance

func newInstances(dir string) (all instances, _ error) {
	for name, app := range map[string]application{"gitea": &gitea{}, "oauth2-proxy": oauth2Proxy{}, "seaweedfs": &seaweedFS{}} {
		own, err := filepath.Abs(filepath.Join(dir, name))
		if err != nil {
			return nil, err
		}
		addresses, err := cluster.FreeAddresses(1)
		if err = errors.Join(err, os.Mkdir(own, 0o700)); err != nil {
			return nil, err
		}
		process := &cluster.Process{Name: name, Log: own + ".log"}
		all = append(all, &instance{application: app, process: process, dir: own, addr: addresses[0]})
	}
	return all, nil
}

// each calls f for all instances concurrently.
func (all instances) each(f func(*instance) error) error {
	errs := make([]error, len(all))
	var calls sync.WaitGroup
	for i, in := range all {
		calls.Go(func() {
			if err := f(in); err != nil {
				errs[i] = fmt.Errorf("%s: %w", in.process.Name, err)
			}
		})
	}
	calls.Wait()
	return errors.Join(errs...)
}

func (all instances) stop() {
	for _, in := range all {
		in.process.Stop(stopTimeout)
	}
}

func (in *instance) start(ctx context.Context, redisAddr string) (err error) {
	if in.process.Args, err = in.configure(ctx, in.dir, in.addr, redisAddr); err != nil {
		return err
	}
	return startServer(ctx, in.process, in.addr)
}

// addItem writes a new item, without any retry.
func (in *instance) addItem(ctx context.Context) error {
	jar, err := cookiejar.New(nil)
	if err != nil {
		return err
	}
	it := &item{name: rand.Text(), server: "http://" + in.addr, browser: http.Client{Jar: jar, Timeout: time.Minute}}
	began := time.Now()
	if err := in.write(ctx, it); err != nil {
		return err
	}

	in.mu.Lock()
	defer in.mu.Unlock()
	in.items = append(in.items, it)
	in.slowest = max(in.slowest, time.Since(began))
	return nil
}

func (in *instance) workUntil(ctx context.Context, end time.Time) (err error) {
	for err == nil && time.Now().Before(end) {
		err = in.addItem(ctx)
		wait.Sleep(ctx, 200*time.Millisecond)
	}
	return err
}

// verify reads all items, and prints a line of the report.
func (in *instance) verify(ctx context.Context, when string) error {
	for i, it := range in.items {
		if err := in.read(ctx, it); err != nil {
			return fmt.Errorf("item %d of %d: %w", i+1, len(in.items), err)
		}
	}
	fmt.Printf("%-13s %s: all %d items exist; the slowest write took %.1f s\n", in.process.Name, when, len(in.items), in.slowest.Seconds())
	in.slowest = 0
	return nil
}

// item is what one visit of a user leaves behind.
type item struct {
	name    string
	server  string
	browser http.Client // its cookies identify the session
}

// send sends a request and follows redirections. The body of a POST is a form.
// It fails unless the response contains want.
func (it *item) send(ctx context.Context, method, path, content, want string) error {
	request, err := http.NewRequestWithContext(ctx, method, it.server+path, strings.NewReader(content))
	if err != nil {
		return err
	}
	if method == http.MethodPost {
		request.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	response, err := it.browser.Do(request)
	if err != nil {
		return err
	}
	defer response.Body.Close()

	body, err := io.ReadAll(response.Body)
	if err == nil && (response.StatusCode/100 != 2 || !strings.Contains(string(body), want)) {
		return fmt.Errorf("%s %s: got %s with %.200q, want %q", method, path, response.Status, body, want)
	}
	return err
}
