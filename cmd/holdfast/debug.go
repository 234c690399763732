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
	"os"
	"slices"
	"sync"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

type debugCommand struct {
	serverFlags
	File       string        `arg:"" optional:"" help:"ZIP archive to create, or - for standard output. The default name includes the current time."`
	CPUProfile time.Duration `name:"cpu-profile" env:"-" placeholder:"DURATION" default:"1s" limit:"0 to 30s, in whole seconds" help:"Duration of each CPU profile. 0 disables CPU profiling."`
}

const (
	// maxDebugDownloads limits how many processes are downloaded from concurrently.
	maxDebugDownloads = 64
	// maxNodeViews limits how many nodes are asked for their view of the cluster, since each queries all the others.
	maxNodeViews = 16
	// maxCPUProfile is the limit of --cpu-profile.
	maxCPUProfile = 30 * time.Second
)

// debugResult is the command's output. The archive also contains it, as summary.json.
type debugResult struct {
	File      string            `json:"file"`
	Time      time.Time         `json:"time"`
	Version   string            `json:"version"` // the version of this command
	Processes []string          `json:"processes"`
	Missing   map[string]string `json:"missing"` // why each missing process or file is missing
}

// Run writes the archive. It fails only if the archive would be empty, or cannot be written.
func (c *debugCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	if c.CPUProfile < 0 || c.CPUProfile > maxCPUProfile || c.CPUProfile%time.Second != 0 {
		return usageErrorf("--cpu-profile %v: want 0 to %v, in whole seconds", c.CPUProfile, maxCPUProfile)
	}

	now := time.Now().UTC()
	name := cmp.Or(c.File, now.Format("holdfast-debug-20060102-150405.zip"))
	d := &debugArchive{
		cluster:    cluster,
		cpuProfile: c.CPUProfile,
		downloads:  make(chan struct{}, maxDebugDownloads),
		visited:    map[string]bool{},
		result:     debugResult{File: name, Time: now, Version: buildVersion(), Missing: map[string]string{}},
	}
	if name == "-" { // kubectl cp cannot fetch a file from an image without tar
		return d.writeTo(ctx, t.out)
	}

	if err := d.writeFile(ctx, name); err != nil {
		return err
	}
	return c.printResult(t, d.result, d.result.text())
}

// text summarizes the archive, and lists what it lacks.
func (r *debugResult) text() string {
	text := fmt.Sprintf("Wrote %s, with files of %s.", r.File, plural(len(r.Processes), "process", "processes"))
	for _, what := range slices.Sorted(maps.Keys(r.Missing)) {
		text += fmt.Sprintf("\nMissing: %s: %s", what, r.Missing[what])
	}
	return text
}

// debugArchive collects files from all processes concurrently, so that any number of stuck processes cost only one
// timeout.
type debugArchive struct {
	cluster    *admin.Client
	cpuProfile time.Duration
	visits     sync.WaitGroup
	downloads  chan struct{} // a semaphore that enforces maxDebugDownloads

	// mu guards the fields below while visits are running. Before and after, only the command's goroutine uses them.
	mu        sync.Mutex
	zip       *zip.Writer
	visited   map[string]bool // keyed by the expected name and the URL
	nodeCount int             // the nodes that have responded; only the first maxNodeViews are asked for their view
	fileCount int             // the downloads that have succeeded
	lastErr   error           // the error of the last request that failed
	writeErr  error           // the first error from writing the archive
	result    debugResult
}

// writeFile writes the archive to a new file, which it removes again after an error.
func (d *debugArchive) writeFile(ctx context.Context, name string) error {
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return usageError(err)
	}
	if err := errors.Join(d.writeTo(ctx, file), file.Close()); err != nil {
		return errors.Join(err, os.Remove(name))
	}
	return nil
}

// writeTo writes the archive. It starts with the configured servers, and continues with every process that they list.
func (d *debugArchive) writeTo(ctx context.Context, w io.Writer) error {
	d.zip = zip.NewWriter(w)
	for _, server := range d.cluster.Servers() {
		d.visit(ctx, server.URL(), server)
	}
	d.visits.Wait()
	return d.finish()
}

// visit starts collecting a server's files, unless it has already done so. expected is the name of the process that
// should respond, or the server's URL if the name is unknown.
func (d *debugArchive) visit(ctx context.Context, expected string, server *admin.Server) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if key := expected + " " + server.URL(); !d.visited[key] {
		d.visited[key] = true
		d.visits.Go(func() { d.collect(ctx, expected, server) })
	}
}

// collect identifies the process at a server's address, and downloads its files unless another visit has done so.
func (d *debugArchive) collect(ctx context.Context, expected string, server *admin.Server) {
	// The first response reveals which process is really at this address. Even an error response may name its
	// sender, so err ends the visit only if there is no name.
	clusterFile := admin.ClusterDiagnostic()
	clusterJSON, sender, err := server.Download(ctx, clusterFile)
	process, ok := identifyProcess(sender)
	if !ok {
		if err == nil {
			err = errors.New("the server's ID is not valid")
		}
		d.addMissing(expected, err)
		return
	}
	isExpectedByName := expected != server.URL()
	if isExpectedByName && process.name != expected {
		d.addMissing(expected, fmt.Errorf("%s responds at %s", process.name, server.URL()))
	}

	withView, isNew := d.register(process)
	if !isNew {
		return
	}
	d.add(process.name+"/"+clusterFile.Name, clusterJSON, err)

	if withView {
		if err := d.followView(ctx, process, server, clusterJSON); isUnanswered(err) {
			return // each further file would cost another timeout
		}
	}
	d.download(ctx, process.name, server, d.remainingFiles(process, withView))
}

// followView downloads a process's list of nodes, and visits those nodes and the coordinators in clusterJSON. It
// returns the error of the download, which it has already recorded in the archive.
func (d *debugArchive) followView(
	ctx context.Context, process debugProcess, server *admin.Server, clusterJSON []byte,
) error {
	nodesFile := admin.NodesDiagnostic()
	nodesJSON, _, err := server.Download(ctx, nodesFile)
	d.visitListed(ctx, clusterJSON, nodesJSON)
	d.add(process.name+"/"+nodesFile.Name, nodesJSON, err)
	return err
}

// remainingFiles lists the files to download from a process once it has been identified.
func (d *debugArchive) remainingFiles(process debugProcess, withView bool) []admin.Diagnostic {
	files := admin.ProcessDiagnostics()
	if withView {
		files = append(files, admin.ViewDiagnostics()...)
	}
	if !process.isNode {
		files = append(files, admin.CoordinatorDiagnostics()...)
	}
	if d.cpuProfile > 0 {
		files = append(files, admin.CPUProfile(d.cpuProfile))
	}
	return files
}

// download adds files to a process's directory. It gives up as soon as the process fails to respond.
func (d *debugArchive) download(ctx context.Context, process string, server *admin.Server, files []admin.Diagnostic) {
	d.downloads <- struct{}{}
	defer func() { <-d.downloads }()
	for _, file := range files {
		content, _, err := server.Download(ctx, file)
		d.add(process+"/"+file.Name, content, err)
		if isUnanswered(err) {
			return
		}
	}
}

// A debugProcess is a node or a coordinator that has responded.
type debugProcess struct {
	name   string // the name of its directory in the archive
	isNode bool
}

// identifyProcess returns the sender of a response, or false if its ID is missing or unsafe as a file name.
func identifyProcess(sender admin.Sender) (debugProcess, bool) {
	if sender.Node.IsValid() {
		return debugProcess{name: "node-" + string(sender.Node), isNode: true}, true
	}
	if partition.NodeID(sender.Coordinator).IsValid() { // the IDs of coordinators follow the same rules
		return debugProcess{name: "coordinator-" + sender.Coordinator}, true
	}
	return debugProcess{}, false
}

// register records a process, and decides whether the archive includes its view of the cluster. isNew is false if
// another visit was first.
func (d *debugArchive) register(process debugProcess) (withView, isNew bool) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if slices.Contains(d.result.Processes, process.name) {
		return false, false
	}

	d.result.Processes = append(d.result.Processes, process.name)
	if process.isNode {
		d.nodeCount++
	}
	withView = !process.isNode || d.nodeCount <= maxNodeViews
	return withView, true
}

// visitListed visits the coordinators and nodes listed in two downloaded files.
func (d *debugArchive) visitListed(ctx context.Context, clusterJSON, nodesJSON []byte) {
	var cluster mapjson.Cluster
	var nodes mapjson.Nodes
	// A file that could not be downloaded simply lists nothing.
	_ = json.Unmarshal(clusterJSON, &cluster)
	_ = json.Unmarshal(nodesJSON, &nodes)

	addrs := map[string]string{}
	for _, c := range cluster.Coordinators {
		addrs["coordinator-"+cmp.Or(c.ID, c.PeerAddr)] = c.HTTPAddr
	}
	for _, n := range nodes.Nodes {
		if n.Membership != partition.Replaced {
			addrs["node-"+string(n.ID)] = n.HTTPAddr
		}
	}

	for name, addr := range addrs {
		server, err := d.cluster.Server(addr)
		if err != nil {
			d.addMissing(name, errors.New("its HTTP address is not known"))
			continue
		}
		d.visit(ctx, name, server)
	}
}

// add stores the result of a download: the file, or the reason why it is missing.
func (d *debugArchive) add(name string, content []byte, err error) {
	if err != nil {
		d.addMissing(name, err)
		return
	}

	d.mu.Lock()
	defer d.mu.Unlock()
	d.fileCount++
	d.write(name, content)
}

// addMissing records why a file or a whole process is missing.
func (d *debugArchive) addMissing(name string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.lastErr = err
	d.result.Missing[name] = err.Error()
	if isUnanswered(err) {
		d.result.Missing[name] += "; its remaining files were skipped"
	}
}

// write adds a file. The caller holds mu, unless all visits have ended.
func (d *debugArchive) write(name string, content []byte) {
	w, err := d.zip.CreateHeader(&zip.FileHeader{Name: name, Method: zip.Deflate, Modified: time.Now()})
	if err == nil {
		_, err = w.Write(content)
	}
	if d.writeErr == nil { // finish reports the first error
		d.writeErr = err
	}
}

// finish adds the summary and closes the archive. All visits must have ended.
func (d *debugArchive) finish() error {
	if d.fileCount == 0 {
		if isInvalidRequest(d.lastErr) {
			return usageError(d.lastErr)
		}
		return exitErrorf(exitNotApplied, "no server responded: %w", d.lastErr)
	}

	slices.Sort(d.result.Processes)
	for _, name := range d.result.Processes {
		delete(d.result.Missing, name) // the process has responded at another address
	}

	summary, err := json.MarshalIndent(d.result, "", "  ")
	if err != nil {
		return err
	}
	d.write("summary.json", summary)
	closeErr := d.zip.Close()
	if d.writeErr != nil {
		return d.writeErr
	}
	return closeErr
}
