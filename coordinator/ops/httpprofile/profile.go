// Package httpprofile serves the profiles of Go's runtime: what a process uses memory and CPU for, and
// where it waits. It also serves the settings of a server. Data nodes and coordinators add its handlers to their
// routes, and decide who may call them. The package checks no credentials.
//
// This package is not a supported API: it may change in any release.
package httpprofile

import (
	"context"
	"fmt"
	"net/http"
	"net/http/pprof"
	"runtime"
	"slices"
	"strconv"
	"time"

	"github.com/go-chi/chi/v5"

	"github.com/holdfast-io/holdfast/transport/httpguard"
	"github.com/holdfast-io/holdfast/transport/problemcode"
)

// Route is the chi pattern of the Handler's route.
const Route = "/v1/debug/pprof/{profile}"

// Parameters are the query parameters of Route.
var Parameters = []string{"seconds", "debug", "gc"}

// maxSeconds is the longest duration of a profile.
const maxSeconds = 30

var (
	notLocal = httpguard.ErrorResponse{
		Status: http.StatusForbidden,
		Code:   "local-only",
		Detail: "without authorization, a server returns profiles only to its own machine; send the request there",
	}
	unknownProfile = httpguard.ErrorResponse{
		Status: http.StatusNotFound,
		Code:   problemcode.NoSuchRoute,
		Detail: "there is no such profile; use allocs, block, goroutine, heap, mutex, profile, threadcreate or trace",
	}
	badSeconds = httpguard.ErrorResponse{
		Status: http.StatusBadRequest,
		Code:   "bad-parameter",
		Detail: fmt.Sprintf("seconds is not valid; use a whole number from 1 to %d, without debug", maxSeconds),
	}
	badOption = httpguard.ErrorResponse{
		Status: http.StatusBadRequest,
		Code:   "bad-parameter",
		Detail: "debug or gc is not valid; use debug=0, 1 or 2 except for profile and trace, " +
			"and gc=0 or 1 only for heap and allocs without seconds",
	}
	inProgress = httpguard.ErrorResponse{
		Status: http.StatusTooManyRequests,
		Code:   problemcode.ProfileInProgress,
		Detail: fmt.Sprintf("another profile is in progress; it ends within %d s", maxSeconds),
	}
)

// profilerSlot holds a token while a profile is being taken. It is global because the runtime supports only one
// CPU profile and one trace at a time, even if several servers run in the process.
var profilerSlot = make(chan struct{}, 1)

// profilerTimeout is how long a request waits for another one. Most profiles take milliseconds.
const profilerTimeout = 500 * time.Millisecond

// acquireProfiler waits until no other profile is in progress. It returns false after profilerTimeout. Otherwise the
// caller must call releaseProfiler.
func acquireProfiler(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, profilerTimeout)
	defer cancel()

	select {
	case profilerSlot <- struct{}{}:
		return true
	case <-ctx.Done():
		return false
	}
}

func releaseProfiler() { <-profilerSlot }

// Handler returns the handler of Route. If localOnly is set, profiles are served only to the server's own machine. A
// server that does not authenticate its callers must set it.
func Handler(localOnly bool) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		serve := handlerOf(chi.URLParam(r, "profile"))
		_ = r.ParseForm() // after this call, the handler takes no parameters from a body

		switch {
		case localOnly && !httpguard.IsLocal(r):
			notLocal.Write(w)
		case serve == nil:
			unknownProfile.Write(w)
		case !hasValidSeconds(r):
			badSeconds.Write(w)
		case !hasValidOptions(r):
			badOption.Write(w)
		default:
			serveExclusively(w, r, serve)
		}
	}
}

// serveExclusively takes a profile, unless another one stays in progress for too long.
func serveExclusively(w http.ResponseWriter, r *http.Request, serve http.HandlerFunc) {
	if !acquireProfiler(r.Context()) {
		w.Header().Set("Retry-After", "1")
		inProgress.Write(w)
		return
	}
	defer releaseProfiler()

	w.Header().Set("Cache-Control", "no-store")
	serve(w, r)
}

// hasValidSeconds checks the parameter "seconds". It cannot be combined with "debug", which selects a text format.
func hasValidSeconds(r *http.Request) bool {
	if !r.Form.Has("seconds") {
		return true
	}
	if r.Form.Has("debug") {
		return false
	}

	seconds, err := strconv.Atoi(r.Form.Get("seconds"))
	return err == nil && seconds >= 1 && seconds <= maxSeconds
}

// hasValidOptions reports whether the parameters "debug" and "gc", if present, are valid for the requested profile.
func hasValidOptions(r *http.Request) bool {
	profile := chi.URLParam(r, "profile")
	if r.Form.Has("debug") {
		hasTextFormat := profile != "profile" && profile != "trace"
		if !hasTextFormat || !slices.Contains([]string{"0", "1", "2"}, r.Form.Get("debug")) {
			return false
		}
	}

	if r.Form.Has("gc") {
		isMemorySnapshot := (profile == "heap" || profile == "allocs") && !r.Form.Has("seconds")
		return isMemorySnapshot && slices.Contains([]string{"0", "1"}, r.Form.Get("gc"))
	}
	return true
}

// handlerOf returns the handler of a profile, or nil if there is no such profile.
func handlerOf(profile string) http.HandlerFunc {
	switch profile {
	case "profile":
		return pprof.Profile
	case "trace":
		return pprof.Trace
	case "allocs", "block", "goroutine", "heap", "mutex", "threadcreate":
		return func(w http.ResponseWriter, r *http.Request) { serveNamedProfile(w, r, profile) }
	}
	return nil
}

// serveNamedProfile serves one of the profiles that runtime/pprof looks up by name.
func serveNamedProfile(w http.ResponseWriter, r *http.Request, profile string) {
	if r.Form.Has("seconds") && (profile == "block" || profile == "mutex") {
		stop := recordWaits()
		defer stop()
	}
	if profile == "allocs" && r.Form.Get("gc") == "1" {
		runtime.GC() // net/http/pprof does this only for heap
	}
	pprof.Handler(profile).ServeHTTP(w, r)
}

// recordWaits makes the runtime record where goroutines wait, until the caller calls stop. The recording
// costs too much to be always on.
func recordWaits() (stop func()) {
	const blockedTimePerSample = 10 * time.Microsecond
	const contentionsPerSample = 10
	runtime.SetBlockProfileRate(int(blockedTimePerSample))
	previous := runtime.SetMutexProfileFraction(contentionsPerSample)
	return func() {
		runtime.SetBlockProfileRate(0)
		runtime.SetMutexProfileFraction(previous)
	}
}
