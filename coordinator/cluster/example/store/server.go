package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// service is the name under which the servers register their address.
	service = "kv"
	// retryInterval limits the wait for a newer map between two attempts of a request.
	retryInterval = 250 * time.Millisecond
	// peerTimeout limits a request between servers, requestTimeout a client's request.
	peerTimeout    = 2 * time.Second
	requestTimeout = 15 * time.Second
	leaveTimeout   = 10 * time.Second
	syncTimeout    = 100 * time.Millisecond
	// sequenceHeader has the sequence of the write that the response is about.
	sequenceHeader = "Example-Sequence"
	maxBodySize    = 64 << 20
)

var errNotFound = errors.New("not found")

// server is one node of the cluster with its replicas.
type server struct {
	client   *cluster.Client
	replicas []replica
	http     *http.Client
	// targets returns the nodes that must store a write. Tests replace it.
	targets func(*cluster.Write) []*cluster.Node
	// checkReceiver returns an error if a message is for another process. Tests replace it.
	checkReceiver func(receiver string) error

	requestContext context.Context // the context is cancelled when the server stops
	cancelRequests context.CancelFunc
}

// join makes the server a node of the cluster. The server listens at addr, and reaches other servers
// through peers.
func join(ctx context.Context, config cluster.Config, addr string, peers http.RoundTripper) (*server, error) {
	config.Services = map[string]string{service: addr}
	c, err := cluster.Join(ctx, config)
	if err != nil {
		return nil, err
	}
	s := &server{
		client: c, replicas: make([]replica, c.Map().Settings.Partitions),
		http: &http.Client{Timeout: peerTimeout, Transport: peers}, targets: (*cluster.Write).Targets,
		checkReceiver: c.CheckReceiver,
	}
	s.requestContext, s.cancelRequests = context.WithCancel(context.WithoutCancel(ctx))
	for i := range s.replicas {
		s.replicas[i].id = partition.ID(i)
		s.replicas[i].accept = func(epoch partition.Epoch) error {
			p, err := c.GetPartitionByID(partition.ID(i))
			if err != nil {
				return err
			}
			return c.Accept(p, epoch)
		}
	}
	return s, nil
}

// load reads the data from the disk, and stores all writes there from now on.
func (s *server) load(d *disk) error {
	for i := range s.replicas {
		r := &s.replicas[i]
		content, err := d.load(r.id)
		if err != nil {
			return err
		}
		r.disk = d
		r.snapshotSequence = content.Sequence
		r.values = content.Values
	}
	return nil
}

// registerHooks registers the hooks for takeovers, copies, and partitions that have moved away.
func (s *server) registerHooks() {
	s.client.OnTakeover(s.takeOver)
	s.client.OnPartitionEvent(s.copyPartition)
	s.client.OnDrop(s.dropPartition)
}

// leave hands all partitions over to other servers. The server must still serve requests.
func (s *server) leave(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, leaveTimeout)
	defer cancel()
	return s.client.Leave(ctx)
}

// close disconnects the server. The map keeps its node.
func (s *server) close() {
	s.cancelRequests()
	_ = s.client.Close(context.Background())
	s.http.CloseIdleConnections()
}

func (s *server) handler() http.Handler {
	r := chi.NewRouter()
	r.Get("/kv/*", s.serveKey)
	r.Put("/kv/*", s.serveKey)
	r.Get("/syncz", s.serveSync)
	r.Post("/internal/{partition}/{kind}", s.serveInternal)
	return r
}

// serveKey handles a client's request: locally if this node is the primary of the key's
// partition, else by forwarding the request. serveKey retries while nothing was applied. Status 503 means
// that nothing was applied, 504 that the outcome is unknown.
func (s *server) serveKey(w http.ResponseWriter, r *http.Request) {
	// A client that disconnects must not cancel a write.
	ctx, cancel := context.WithTimeout(s.requestContext, requestTimeout)
	defer cancel()
	key := strings.TrimPrefix(r.URL.Path, "/kv/")
	if r.Method == http.MethodPut && r.Header.Get("Content-Range") != "" {
		http.Error(w, "partial PUT requests are not supported", http.StatusBadRequest)
		return
	}
	body, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxBodySize))
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	for {
		version := s.client.Map().Version
		done, err := s.try(ctx, w, r, key, body)
		switch {
		case done:
			return
		case r.Method == http.MethodPut && errors.Is(err, cluster.ErrOutcomeUnknown):
			http.Error(w, err.Error(), http.StatusGatewayTimeout)
			return
		case r.Header.Get(cluster.ReceiverHeader) != "" || ctx.Err() != nil:
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		wait, cancelWait := context.WithTimeout(ctx, retryInterval)
		_ = s.client.WaitMap(wait, version)
		cancelWait()
	}
}

// try makes one attempt. done is true if try has written the response.
func (s *server) try(ctx context.Context, w http.ResponseWriter, r *http.Request, key string, body []byte) (done bool, err error) {
	forwarded := r.Header.Get(cluster.ReceiverHeader)
	route, err := s.client.Route(ctx, key, forwarded)
	switch {
	case err != nil:
		return false, err
	case !route.Local:
		return s.forward(ctx, w, r, route, body)
	case forwarded != "":
		w.Header().Set(cluster.ReceiverHeader, forwarded)
	}
	if r.Method == http.MethodPut {
		sequence, err := s.put(ctx, route.Partition, key, string(body))
		if err != nil {
			return false, err
		}
		w.Header().Set(sequenceHeader, strconv.FormatUint(sequence, 10))
		w.WriteHeader(http.StatusNoContent)
		return true, nil
	}
	v, found, err := s.get(ctx, route.Partition, key)
	switch {
	case err != nil:
		return false, err
	case !found:
		http.Error(w, "key not found", http.StatusNotFound)
	default:
		w.Header().Set(sequenceHeader, strconv.FormatUint(v.Sequence, 10))
		_, _ = io.WriteString(w, v.Value.string)
	}
	return true, nil
}

// forward forwards a request to the primary.
func (s *server) forward(ctx context.Context, w http.ResponseWriter, r *http.Request, route cluster.Route, body []byte) (done bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	onward, err := http.NewRequestWithContext(ctx, r.Method, "http://"+route.Node.Services[service]+r.URL.EscapedPath(), bytes.NewReader(body)) //nolint:gosec // the host comes from the partition map
	if err != nil {
		return false, err
	}
	onward.Header.Set(cluster.ReceiverHeader, route.String())
	response, err := s.http.Do(onward) //nolint:gosec // the host comes from the partition map
	var network *net.OpError
	switch {
	case errors.As(err, &network) && network.Op == "dial":
		return false, err // the request was not sent
	case err != nil:
		return false, fmt.Errorf("%w: %w", cluster.ErrOutcomeUnknown, err)
	}
	defer response.Body.Close()
	switch {
	case response.StatusCode == http.StatusServiceUnavailable:
		return false, fmt.Errorf("%s: %s", route.Node.ID, response.Status)
	case response.Header.Get(cluster.ReceiverHeader) != route.String():
		return false, fmt.Errorf("%w: another process responded at the address of %s", cluster.ErrOutcomeUnknown, route.Node.ID)
	}
	content, err := io.ReadAll(response.Body)
	if err != nil { // never return a part of a value
		return false, fmt.Errorf("%w: %w", cluster.ErrOutcomeUnknown, err)
	}
	if sequence := response.Header.Get(sequenceHeader); sequence != "" {
		w.Header().Set(sequenceHeader, sequence)
	}
	w.WriteHeader(response.StatusCode)
	_, _ = w.Write(content)
	return true, nil
}

// serveSync returns 200 if all replicas of this server are in sync. In a rolling restart, wait for that response
// before you stop the next server. The path is not for load balancers, because this server can serve
// requests earlier.
func (s *server) serveSync(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), syncTimeout)
	defer cancel()
	if err := s.client.WaitReady(ctx); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

// serveInternal handles a request of another server.
func (s *server) serveInternal(w http.ResponseWriter, r *http.Request) {
	id, err := partition.ParseID(chi.URLParam(r, "partition"))
	if err == nil && int(id) >= len(s.replicas) {
		err = errNotFound
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	receiver := r.Header.Get(cluster.ReceiverHeader)
	if err := s.checkReceiver(receiver); err != nil {
		http.Error(w, err.Error(), http.StatusMisdirectedRequest)
		return
	}
	w.Header().Set(cluster.ReceiverHeader, receiver)
	result, err := s.serve(id, chi.URLParam(r, "kind"), json.NewDecoder(http.MaxBytesReader(w, r.Body, maxBodySize)).Decode)
	if errors.Is(err, errDisk) {
		http.Error(w, err.Error(), http.StatusInternalServerError)
		return
	} else if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	_ = json.NewEncoder(w).Encode(result)
}

// send sends one message to another server. The error wraps cluster.ErrStaleEpoch if the other
// server rejects the message.
func (s *server) send(ctx context.Context, to *cluster.Node, id partition.ID, kind string, message, result any) error {
	text, err := json.Marshal(message)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, peerTimeout)
	defer cancel()
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, fmt.Sprintf("http://%s/internal/%d/%s", to.Services[service], id, kind), bytes.NewReader(text))
	if err != nil {
		return err
	}
	r.Header.Set(cluster.ReceiverHeader, cluster.Receiver(to))
	response, err := s.http.Do(r)
	if err != nil {
		return err
	}
	defer response.Body.Close()
	if response.Header.Get(cluster.ReceiverHeader) != cluster.Receiver(to) {
		return fmt.Errorf("%s: %s of %v: another process responded: %s", to.ID, kind, id, response.Status)
	}
	switch response.StatusCode {
	case http.StatusOK:
		return json.NewDecoder(response.Body).Decode(&result)
	case http.StatusConflict:
		reason, _ := io.ReadAll(io.LimitReader(response.Body, 1<<10))
		return fmt.Errorf("%s rejects %s of %v: %w: %s", to.ID, kind, id, cluster.ErrStaleEpoch, bytes.TrimSpace(reason))
	}
	return fmt.Errorf("%s: %s of %v: %s", to.ID, kind, id, response.Status)
}
