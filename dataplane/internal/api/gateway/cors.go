package gateway

import (
	"cmp"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/rs/cors"
	"golang.org/x/time/rate"

	"github.com/holdfast-io/holdfast/transport"
)

// preflightLifetime is how long a browser may cache the response to a preflight. The node also checks the origin of
// the actual request, so an origin that is removed from --allowed-origins loses its access immediately.
const preflightLifetime = 2 * time.Hour

// allowedOrigins uses CORS to open the routes for keys to web pages from selected other origins.
//
// Credentials are never allowed, so a browser hides the response to any request that carries cookies or a client
// certificate. The browser still sends some of these requests, which is why httpaccess ignores their certificate.
type allowedOrigins struct {
	cors    *cors.Cors
	log     *slog.Logger
	warning rate.Sometimes
}

func newAllowedOrigins(origins []string, log *slog.Logger) *allowedOrigins {
	policy := cors.New(cors.Options{
		// With an empty list in AllowedOrigins, the library would allow every origin.
		AllowOriginFunc: func(origin string) bool { return slices.Contains(origins, origin) },
		AllowedMethods: []string{
			http.MethodGet, http.MethodHead, http.MethodPut, http.MethodPatch, http.MethodDelete, http.MethodPost,
		},
		// The routes reject unsupported headers with an explanation, which a failed preflight would hide.
		AllowedHeaders: []string{"*"},
		ExposedHeaders: []string{"*"},
		MaxAge:         int(preflightLifetime.Seconds()),
	})
	return &allowedOrigins{cors: policy, log: log, warning: rate.Sometimes{Interval: time.Minute}}
}

// allows reports whether a request is for keys, and comes from a page of an allowed origin.
func (a *allowedOrigins) allows(r *http.Request) bool { return isForKeys(r) && a.cors.OriginAllowed(r) }

// isForKeys reports whether a request matches a route of addKeyRoutes. Like the router, it uses the escaped path.
func isForKeys(r *http.Request) bool {
	switch path := cmp.Or(r.URL.RawPath, r.URL.Path); path {
	case "/v1/kv", "/v1/batch", "/v1/txn", "/v1/watch":
		return true
	default:
		return strings.HasPrefix(path, kvPrefix)
	}
}

// explainRejection logs the origin of a rejected request for keys, because the browser hides the response from the
// page's author. A page served from the browser's own machine is also allowed to read the response, whereas other
// sites must not learn what runs at this address.
func (a *allowedOrigins) explainRejection(w http.ResponseWriter, r *http.Request) {
	origin := r.Header.Get("Origin")
	if origin == "" || !isForKeys(r) {
		return
	}

	a.warning.Do(func() {
		a.log.Warn("request of a web page rejected: its origin is not in --allowed-origins",
			slog.String("origin", fmt.Sprintf("%.100s", origin)))
	})
	if u, err := url.Parse(origin); err == nil && transport.IsLoopbackHost(u.Hostname()) {
		w.Header().Set("Access-Control-Allow-Origin", origin) // a preflight still fails, because of its status
	}
}
