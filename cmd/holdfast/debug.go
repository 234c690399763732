package main

import (
	"archive/zip"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/wait"
)

type debugCommand struct {
	serverFlags
	File       string        `arg:"" optional:"" help:"ZIP archive to create, or - for standard output. By default its name has the time."`
	CPUProfile time.Duration `name:"cpu-profile" placeholder:"DURATION" default:"1s" limit:"0 to 30s, in whole seconds" help:"Duration of each CPU profile. 0: take none."`
}

const (
	// maxDebugDownloads limits the processes whose files are fetched at a time.
	maxDebugDownloads = 64
	// maxNodeViews limits the nodes that are asked about the whole cluster. For its status, each asks all other nodes.
	maxNodeViews = 16
)

// debugFile is a file of a process in the archive. No path here returns a key, a value or a credential.
type debugFile struct{ name, path string }

var (
	processFiles = []debugFile{
		{"settings.json", "/v1/debug/settings"}, {"metrics.txt", "/metrics"},
		{"goroutines.txt", "/v1/debug/pprof/goroutine?debug=1"}, // debug=2 would have the arguments of functions
		{"heap.pprof", "/v1/debug/pprof/heap"},
	}
	viewFiles        = []debugFile{{"partitions.json", "/v1/partitions"}, {"events.json", "/v1/events"}, {"status.json", "/v1/status"}}
	coordinatorFiles = []debugFile{{"moves.json", "/v1/moves"}, {"plan.json", "/v1/plan"}, {"overrides.json", "/v1/overrides"}}
)

// debugResult is what the command prints, and the archive has as summary.json.
type debugResult struct {
	File      string            `json:"file"`
	Time      time.Time         `json:"time"`
	Version   string            `json:"version"` // the version of this command
	Processes []string          `json:"processes"`
	Missing   map[string]string `json:"missing"` // the reason for each process or file
}

// Run writes the archive. It fails only if the archive would be empty, or cannot be written.
func (c *debugCommand) Run(ctx context.Context, t *terminal) error {
	servers, err := c.urls(ctx)
	if err != nil {
		return err
	}
	if c.CPUProfile < 0 || c.CPUProfile > 30*time.Second || c.CPUProfile%time.Second != 0 {
		return usageError(fmt.Errorf("--cpu-profile %v: want 0 to 30s, in whole seconds", c.CPUProfile))
	}
	now := time.Now().UTC()
	name := cmp.Or(c.File, now.Format("holdfast-debug-20060102-150405.zip"))
	d := &debugArchive{
		command: c, downloads: make(chan struct{}, maxDebugDownloads), visited: map[string]bool{},
		result: debugResult{File: name, Time: now, Version: version, Missing: map[string]string{}},
	}
	if name == "-" { // kubectl cp cannot fetch a file from an image without tar
		return d.writeTo(ctx, t.out, servers)
	}
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return usageError(err)
	}
	if err := errors.Join(d.writeTo(ctx, file, servers), file.Close()); err != nil {
		return errors.Join(err, os.Remove(name))
	}
	text := fmt.Sprintf("Wrote %s, with files of %s.", name, plural(len(d.result.Processes), "process", "processes"))
	for _, what := range slices.Sorted(maps.Keys(d.result.Missing)) {
		text += fmt.Sprintf("\nMissing: %s: %s", what, d.result.Missing[what])
	}
	return c.printResult(t, d.result, text)
}

// debugArchive asks all processes at the same time, so all stuck processes together cost one timeout.
type debugArchive struct {
	command   *debugCommand
	visits    sync.WaitGroup
	downloads chan struct{} // an element for each process whose files are being fetched

	mu        sync.Mutex // mu guards the fields below
	zip       *zip.Writer
	visited   map[string]bool // the keys are the arguments of visit
	nodeViews int
	files     int
	lastErr   error // the error of the last request that failed
	writeErr  error
	result    debugResult
}

// writeTo writes the archive of the servers, and of all processes that they know.
func (d *debugArchive) writeTo(ctx context.Context, w io.Writer, servers []string) error {
	d.zip = zip.NewWriter(w)
	for _, server := range servers {
		d.visit(ctx, server, server)
	}
	d.visits.Wait()
	return d.finish()
}

// visit collects the files of the process at a URL, once. name is the process that should be there, or the URL.
func (d *debugArchive) visit(ctx context.Context, name, server string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if !d.visited[name+" "+server] {
		d.visited[name+" "+server] = true
		d.visits.Go(func() { d.collect(ctx, name, server) })
	}
}

func (d *debugArchive) collect(ctx context.Context, expected, server string) {
	cluster, header, err := d.get(ctx, server+"/v1/cluster", 0)
	name, isNode := processName(header)
	if name == "" {
		d.add(expected, nil, cmp.Or(err, errors.New("the server's ID is not valid")))
		return
	}
	if name != expected && expected != server {
		d.add(expected, nil, fmt.Errorf("%s responds at %s", name, server))
	}
	isNew, hasView := d.claim(name, isNode)
	if !isNew {
		return
	}
	d.add(name+"/cluster.json", cluster, err)
	files := slices.Clone(processFiles)
	if hasView {
		nodes, _, err := d.get(ctx, server+"/v1/nodes", 0)
		d.visitMembers(ctx, cluster, nodes)
		if !d.add(name+"/nodes.json", nodes, err) {
			return
		}
		files = append(files, viewFiles...)
	}
	if !isNode {
		files = append(files, coordinatorFiles...)
	}
	d.downloads <- struct{}{}
	defer func() { <-d.downloads }()
	for _, f := range files {
		if body, _, err := d.get(ctx, server+f.path, 0); !d.add(name+"/"+f.name, body, err) {
			return
		}
	}
	if length := d.command.CPUProfile; length > 0 {
		body, _, err := d.get(ctx, fmt.Sprintf("%s/v1/debug/pprof/profile?seconds=%d", server, length/time.Second), length)
		d.add(name+"/cpu.pprof", body, err)
	}
}

// processName returns the directory of the process that sent a response, or "".
func processName(h http.Header) (name string, isNode bool) {
	if id := partition.NodeID(h.Get(nodeHeader)); id.IsValid() {
		return "node-" + string(id), true
	}
	if id := partition.NodeID(h.Get(coordinatorHeader)); id.IsValid() {
		return "coordinator-" + string(id), false
	}
	return "", false
}

// claim reports whether a process has responded for the first time, and whether to ask it about the whole cluster.
func (d *debugArchive) claim(name string, isNode bool) (isNew, hasView bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if slices.Contains(d.result.Processes, name) {
		return false, false
	}
	d.result.Processes = append(d.result.Processes, name)
	if isNode {
		d.nodeViews++
	}
	return true, !isNode || d.nodeViews <= maxNodeViews
}

// visitMembers visits the processes that the responses to /v1/cluster and /v1/nodes name.
func (d *debugArchive) visitMembers(ctx context.Context, clusterJSON, nodesJSON []byte) {
	var cluster mapjson.Cluster
	var nodes mapjson.Nodes
	// A missing response names no process.
	_ = json.Unmarshal(clusterJSON, &cluster)
	_ = json.Unmarshal(nodesJSON, &nodes)
	addrs := map[string]string{}
	for _, c := range cluster.Coordinators {
		addrs["coordinator-"+cmp.Or(c.ID, c.PeerAddr)] = c.HTTPAddr
	}
	for _, n := range nodes.Nodes {
		addrs["node-"+string(n.ID)] = n.HTTPAddr
	}
	for name, addr := range addrs {
		if server, err := client.ParseServer(d.command.sameScheme(addr), credentialsOf(ctx).scheme()); err == nil {
			d.visit(ctx, name, server)
		} else {
			d.add(name, nil, errors.New("its HTTP address is not known"))
		}
	}
}

// get returns the body of a response; takes extends the timeout. The servers of holdfast dev share a
// process, and so take their profiles in turn.
func (d *debugArchive) get(ctx context.Context, address string, takes time.Duration) (body []byte, header http.Header, err error) {
	ctx, cancel := context.WithTimeout(ctx, d.command.Timeout+takes)
	defer cancel()
	for {
		header, err = ask(ctx, http.MethodGet, address, &body)
		if p, ok := errors.AsType[*problem](err); !ok || p.Code != "profile-in-progress" || !wait.Sleep(ctx, pollInterval) {
			return body, header, err
		}
	}
}

// add adds a file, or the reason why the file or a process is missing. add returns false if no response came. The
// process is then skipped.
func (d *debugArchive) add(name string, content []byte, err error) (hasResponded bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if err == nil {
		d.files++
		d.write(name, content)
		return true
	}
	d.lastErr = err
	d.result.Missing[name] = err.Error()
	if _, hasResponded = errors.AsType[*problem](err); !hasResponded {
		d.result.Missing[name] += "; the process got no further requests"
	}
	return hasResponded
}

// write adds a file. The caller holds mu.
func (d *debugArchive) write(name string, content []byte) {
	w, err := d.zip.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Deflate, Modified: time.Now()})
	if err == nil {
		_, err = w.Write(content)
	}
	d.writeErr = cmp.Or(d.writeErr, err)
}

// finish ends the archive, after all visits.
func (d *debugArchive) finish() error {
	if d.files == 0 {
		if p, ok := errors.AsType[*problem](d.lastErr); ok && isRequestRejected(p.Status) {
			return usageError(p)
		}
		return exitError{fmt.Errorf("no server responded: %w", d.lastErr), exitNotApplied}
	}
	slices.Sort(d.result.Processes)
	for _, name := range d.result.Processes {
		delete(d.result.Missing, name) // the process has responded at another address
	}
	summary, err := json.MarshalIndent(d.result, "", "  ")
	d.write("summary.json", summary)
	return cmp.Or(err, d.writeErr, d.zip.Close())
}
