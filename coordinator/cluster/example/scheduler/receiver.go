package main

import (
	"log/slog"
	"net/http"
	"strconv"
	"sync"
)

// receiver does the work of the jobs. It rejects a request if it has seen a higher token for the job:
// another server owns the job now, and the request was sent before that.
//
// If the work changes a database, keep the highest token there, and compare it in the same transaction:
//
//	UPDATE jobs SET token = $1, ... WHERE name = $2 AND token <= $1
type receiver struct {
	log     *slog.Logger
	mu      sync.Mutex        // a job holds mu while it works
	highest map[string]uint64 // the highest token of each job
}

func (c *receiver) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	token, err := strconv.ParseUint(r.Header.Get(tokenHeader), 10, 64)
	if err != nil {
		http.Error(w, tokenHeader+": "+err.Error(), http.StatusBadRequest)
		return
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	if token < c.highest[r.URL.Path] {
		c.log.Warn("late request rejected", "job", r.URL.Path, "token", token, "highest", c.highest[r.URL.Path])
		http.Error(w, "another server owns this job now", http.StatusConflict)
		return
	}

	if c.highest == nil {
		c.highest = map[string]uint64{}
	}
	c.highest[r.URL.Path] = token
	c.log.Info("job done", "job", r.URL.Path, "token", token) // this line stands for the job's work
}
