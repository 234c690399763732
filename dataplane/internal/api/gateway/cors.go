package gateway

import (
	"cmp"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"time"

	"github.com/rs/cors"
	"golang.org/x/time/rate"
)

// preflightLifetime is how long a browser may keep the response to a preflight. The node checks the origin of the
// request itself too, so an origin that is removed from the flag loses its access at once.
const preflightLifetime = 2 * time.Hour

// allowedOrigins opens the routes for keys to the web pages of some other origins, with CORS.
//
// It never allows credentials, so a browser shows a page no response to a request with cookies or a client
// certificate. The browser still sends some such requests, and httpaccess ignores their certificate.
type allowedOrigins struct {
	cors    *cors.Cors
	log     *slog.Logger
	warning rate.Sometimes
}

func newAllowedOrigins(origins []string, log *slog.Logger) *allowedOrigins {
	return &allowedOrigins{log: log, warning: rate.Sometimes{Interval: time.Minute}, cors: cors.New(cors.Options{
		// With an empty list in AllowedOrigins, the library would allow every origin.
		AllowOriginFunc: func(origin string) bool { return slices.Contains(origins, origin) },
		AllowedMethods:  []string{http.MethodGet, http.MethodHead, http.MethodPut, http.MethodPatch, http.MethodDelete, http.MethodPost},
		AllowedHeaders:  []string{"*"}, // the routes reject unsupported headers with a reason, which a failed preflight would hide
		ExposedHeaders:  []string{"*"},
		MaxAge:          int(preflightLifetime.Seconds()),
	})}
}

// allows reports whether a request is for keys, and comes from a page of an allowed origin.
func (a *allowedOrigins) allows(r *http.Request) bool { return isForKeys(r) && a.cors.OriginAllowed(r) }

// isForKeys reports whether a request has a path of addKeyRoutes. Like the router, it decides by the escaped path.
func isForKeys(r *http.Request) bool {
	path := cmp.Or(r.URL.RawPath, r.URL.Path)
	return strings.HasPrefix(path, kvPrefix) || slices.Contains([]string{"/v1/kv", "/v1/batch", "/v1/txn", "/v1/watch"}, path)
}

// explainRejection helps the author of a page whose request for keys is rejected, because a browser hides the
// response. The log names the origin. A page on the browser's own machine may also read the response. Other sites
// must not learn what runs at this address.
func (a *allowedOrigins) explainRejection(w http.ResponseWriter, r *http.Request) {
	origin := r.Header.Get("Origin")
	if origin == "" || !isForKeys(r) {
		return
	}
	a.warning.Do(func() {
		a.log.Warn("request of a web page rejected: its origin is not in --allowed-origins", slog.String("origin", fmt.Sprintf("%.100s", origin)))
	})
	if isLoopback(origin) {
		w.Header().Set("Access-Control-Allow-Origin", origin) // a preflight still fails, because of its status
	}
}

func isLoopback(origin string) bool {
	u, err := url.Parse(origin)
	return err == nil && (u.Hostname() == "localhost" || net.ParseIP(u.Hostname()).IsLoopback())
}
