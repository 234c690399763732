package main

import (
	"bytes"
	"context"
	"encoding/gob"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/cluster"
)

const (
	service      = "cache" // the servers register their addresses under this name
	peerTimeout  = 2 * time.Second
	syncTimeout  = 100 * time.Millisecond
	maxValueSize = 8 << 20
)

// handler serves GET and PUT of /kv/KEY. Status 503 means that nothing was written, 502 that the value
// may have been written.
func (c *cache) handler() http.Handler {
	all := http.NewServeMux()
	all.Handle("/kv/", cluster.HTTPForwarder{
		Client: c.client, Service: service, Handler: c.serveKey, Transport: c.peers.Transport,
		Key: keyOf,
	})
	all.HandleFunc("POST /internal/{action}", c.serveInternal)
	all.HandleFunc("GET /syncz", c.serveSync)
	return all
}

// serveKey serves a request of a partition whose primary is this server. The forwarder handles its
// errors.
func (c *cache) serveKey(w http.ResponseWriter, r *http.Request, p *cluster.Partition) error {
	key := keyOf(r)
	switch r.Method {
	case http.MethodGet:
		e, found, err := c.get(r.Context(), p, key)
		if err != nil {
			return err
		}
		if !found {
			http.Error(w, "key not found", http.StatusNotFound)
			return nil
		}
		_, _ = w.Write(e.Value)
	case http.MethodPut:
		value, err := io.ReadAll(http.MaxBytesReader(w, r.Body, maxValueSize))
		if err != nil {
			http.Error(w, err.Error(), http.StatusBadRequest)
			return nil
		}
		if err := c.put(r.Context(), p, key, value); err != nil {
			return err
		}
		w.WriteHeader(http.StatusNoContent)
	default:
		w.Header().Set("Allow", "GET, PUT")
		http.Error(w, "want GET or PUT", http.StatusMethodNotAllowed)
	}
	return nil
}

func keyOf(r *http.Request) string { return strings.TrimPrefix(r.URL.Path, "/kv/") }

// serveSync returns 200 if all copies are complete. In a rolling restart, wait for that before you stop
// the next server. It is not for load balancers, because this server can serve requests earlier.
func (c *cache) serveSync(w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithTimeout(r.Context(), syncTimeout)
	defer cancel()
	if err := c.client.WaitReady(ctx); err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
	}
}

// serveInternal serves the messages of other servers.
func (c *cache) serveInternal(w http.ResponseWriter, r *http.Request) {
	receiver := r.Header.Get(cluster.ReceiverHeader)
	if err := c.client.CheckReceiver(receiver); err != nil {
		http.Error(w, err.Error(), http.StatusMisdirectedRequest)
		return
	}
	w.Header().Set(cluster.ReceiverHeader, receiver)
	var u, result update
	err := gob.NewDecoder(r.Body).Decode(&u)
	if err != nil {
		http.Error(w, err.Error(), http.StatusBadRequest)
		return
	}
	if r.PathValue("action") == "copy" {
		p, lookupErr := c.client.GetPartitionByID(u.Partition)
		if err = lookupErr; err == nil {
			result.Entries, err = c.content(p)
		}
	} else {
		err = c.apply(u)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusConflict)
		return
	}
	_ = gob.NewEncoder(w).Encode(result)
}

// send sends a message to another server. The error wraps cluster.ErrStaleEpoch if that server rejects
// the message.
func (c *cache) send(ctx context.Context, to *cluster.Node, action string, u update) (result update, err error) {
	var body bytes.Buffer
	if err := gob.NewEncoder(&body).Encode(u); err != nil {
		return update{}, err
	}
	r, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+to.Services[service]+"/internal/"+action, &body)
	if err != nil {
		return update{}, err
	}
	r.Header.Set(cluster.ReceiverHeader, cluster.Receiver(to))
	response, err := c.peers.Do(r)
	if err != nil {
		return update{}, err
	}
	defer response.Body.Close()
	switch {
	case response.Header.Get(cluster.ReceiverHeader) != cluster.Receiver(to):
		return update{}, fmt.Errorf("another process responded at the address of %s: %s", to.ID, response.Status)
	case response.StatusCode == http.StatusConflict:
		reason, _ := io.ReadAll(io.LimitReader(response.Body, 1<<10))
		return update{}, fmt.Errorf("%s rejects the message: %w: %s", to.ID, cluster.ErrStaleEpoch, bytes.TrimSpace(reason))
	case response.StatusCode != http.StatusOK:
		return update{}, fmt.Errorf("%s: %s", to.ID, response.Status)
	}
	err = gob.NewDecoder(response.Body).Decode(&result)
	return result, err
}
