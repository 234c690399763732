package clienttest

import (
	"crypto/rand"
	"fmt"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

const incrementN = `"then":[{"op":"increment","key":"@n","delta":1}]`

func urlsOf(c *cluster.Cluster) (urls []string) {
	for _, node := range c.Nodes {
		urls = append(urls, node.URL())
	}
	return urls
}

// connect returns a client that talks to the plain cluster directly.
func (l language) connect(t *testing.T) *driver {
	t.Helper()
	return l.start(t, config{nodes: urlsOf(plain.get(t))})
}

// connectThroughProxies returns a client behind proxies, and a Go client with the same prefix that bypasses them.
func (l language) connectThroughProxies(t *testing.T, timeout time.Duration) (d *driver, p *proxies, other *driver) {
	t.Helper()
	p = startProxies(t)
	d = l.start(t, config{nodes: p.urls, timeout: timeout})
	return d, p, languages[0].start(t, config{nodes: urlsOf(plain.get(t)), prefix: d.prefix})
}

func TestConditionsAndTTLs(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		d := l.connect(t)
		const key = `"key":"@a/../ü ?#%%+"`
		d.call("get", key).returns("null")
		d.call("set_ttl", key+`,"ttl_ms":1000`).returns("null")

		first := d.call("put", key+`,"value":"één","if_absent":true`).text()
		d.call("put", key+`,"value":"2","if_absent":true`).fails(preconditionFailed)
		d.call("get", key).returns(`{"value":"één","etag":%q}`, first)

		second := d.call("put", key+`,"value":"2","if_match":%q`, first).text()
		d.call("delete", key+`,"if_match":%q`, first).fails(preconditionFailed)
		d.call("delete", key+`,"if_match":%q`, second).succeeds()
		d.call("get", key).returns("null")

		d.call("put", key+`,"value":"3","ttl_ms":100`).succeeds()
		d.call("wait", key+`,"etag":"*"`).returns("null")
		d.call("put", key+`,"value":"4"`).succeeds()
		d.call("set_ttl", key+`,"ttl_ms":100`).text()
		d.call("wait", key+`,"etag":"*"`).returns("null")
	})
}

func TestListsAndBatches(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		d := l.connect(t)
		// The nodes send the value of c in base64, because that is shorter.
		d.call("batch", `"operations":[{"op":"put","key":"@a","value":"1"},{"op":"put","key":"@b","value":"2"},
			{"op":"put","key":"@c","value":"\u0001\u0002\u0003\u0004\u0005\u0006"}]`).returns(`[{},{},{}]`)

		const a, b = `{"key":"@a","value":"1"}`, `{"key":"@b","value":"2"}`
		const c = `{"key":"@c","value":"\u0001\u0002\u0003\u0004\u0005\u0006"}`
		d.call("list", `"prefix":"@","page_size":2`).returns("[%s,%s,%s]", a, b, c)
		d.call("list", `"prefix":"@","page_size":1,"reverse":true`).returns("[%s,%s,%s]", c, b, a)
		d.call("list", `"prefix":"@","page_size":1,"reverse":true,"after":"@a"`).returns("[%s,%s]", c, b)
		d.call("list", `"prefix":"@","page_size":1,"before":"@c","per_key":true`).returns("[%s,%s]", a, b)

		d.call("batch", `"operations":[{"op":"get","key":"@a"},{"op":"get","key":"@none"},
			{"op":"delete","key":"@b","if_match":"\"0badcafe-1\""},{"op":"delete","key":"@c"}]`).
			returns(`[{"value":"1"},{},{"error":"precondition-failed"},{}]`)
		d.call("list", `"prefix":"@"`).returns("[%s,%s]", a, b)
	})
}

func TestTransactions(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		d := l.connect(t)
		const create = `"checks":[{"key":"@n","absent":true}],"else":[{"op":"get","key":"@n"}],` + incrementN
		d.call("transact", create).returns(`{"succeeded":true,"values":["1"]}`)
		d.call("transact", create).returns(`{"succeeded":false,"values":["1"]}`)

		for range 2 {
			d.call("transact", incrementN+`,"idempotency_key":"order-7"`).returns(`{"succeeded":true,"values":["2"]}`)
		}

		const bounded = `"checks":[{"key":"@n","at_least":2},{"key":"@n","at_most":2}],` + incrementN
		d.call("transact", bounded).returns(`{"succeeded":true,"values":["3"]}`)
		d.call("transact", bounded).returns(`{"succeeded":false,"values":[]}`)
	})
}

func TestConcurrentUpdates(t *testing.T) {
	t.Parallel()
	const rounds = 3
	prefix := rand.Text()
	var drivers []*driver
	for _, l := range slices.Concat(languages, languages) {
		drivers = append(drivers, l.start(t, config{nodes: urlsOf(plain.get(t)), prefix: prefix}))
	}

	for range rounds {
		for _, d := range drivers {
			d.send("update", `"keys":["@a","@b"]`)
		}
		for _, d := range drivers {
			d.finish("update").succeeds()
		}
	}
	drivers[0].call("get", `"key":"@a"`).hasValue(strconv.Itoa(rounds * len(drivers)))
	drivers[0].call("get", `"key":"@b"`).hasValue(strconv.Itoa(rounds * len(drivers)))
}

func TestWaitSurvivesLostConnection(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		d, p, other := l.connectThroughProxies(t, 0)
		etag := other.call("put", `"key":"@a","value":"old"`).text()
		polled := make(chan struct{}, 100)
		p.failAll(func(w http.ResponseWriter, r *http.Request, node http.Handler) {
			polled <- struct{}{}
			forward(w, r, node)
		})

		d.send("wait", `"key":"@a","etag":%q`, etag)
		await(t, "the client polls", polled)
		p.closeConnections()
		await(t, "the client polls again", polled)
		other.call("put", `"key":"@a","value":"new"`).succeeds()
		d.finish("wait").hasValue("new")

		d.send("wait", `"key":"@b"`)
		other.call("put", `"key":"@b","value":"created"`).succeeds()
		d.finish("wait").hasValue("created")
	})
}

func TestLostResponse(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		d, p, other := l.connectThroughProxies(t, 0)

		// A retry returns the first result.
		p.failNextWrites(loseResponse, loseResponse)
		d.call("transact", incrementN).returns(`{"succeeded":true,"values":["1"]}`)
		p.failNextWrites(loseResponse)
		d.call("update", `"keys":["@n"]`).succeeds()
		d.call("get", `"key":"@n"`).hasValue("2")
		p.failNextWrites(loseResponse)
		d.call("put", `"key":"@a","value":"1","if_absent":true`).succeeds()

		// The client cannot tell a lost request from one that is still on its way, so a failed retry proves nothing.
		p.failNextWrites(loseRequest)
		d.call("put", `"key":"@a","value":"2","if_absent":true`).fails(outcomeUnknown)
		p.failNextWrites(loseRequest)
		d.call("transact", `"checks":[{"key":"@a","absent":true}],`+incrementN).fails(outcomeUnknown)
		p.failNextWrites(loseResponse, reject(http.StatusForbidden, "permission-denied"))
		d.call("put", `"key":"@a","value":"3"`).fails(outcomeUnknown)

		// A batch has no idempotency key, so the client must not send it again.
		p.failNextWrites(loseRequest)
		d.call("batch", `"operations":[{"op":"put","key":"@a","value":"4"}]`).fails(outcomeUnknown)
		other.call("get", `"key":"@a"`).hasValue("3")
	})
}

func TestRejectionIsNoUnknownOutcome(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		d, p, _ := l.connectThroughProxies(t, 0)
		d.call("put", `"key":"@a","value":"text"`).succeeds()

		p.failNextWrites(reject(http.StatusServiceUnavailable, "unavailable"), reject(http.StatusTooManyRequests, "overloaded"))
		d.call("put", `"key":"@a","value":"2","if_absent":true`).fails(preconditionFailed)

		got := d.call("transact", `"then":[{"op":"increment","key":"@a","delta":1}]`).fails(notApplied)
		if got.Code != "not-an-integer" {
			t.Errorf("got the code %q, want not-an-integer", got.Code)
		}
	})
}

// A page of a proxy says nothing about the request, whatever its status is.
func TestErrorPageOfProxy(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		d, p, _ := l.connectThroughProxies(t, 0)
		for i, status := range []int{http.StatusOK, http.StatusNotFound, http.StatusBadGateway, http.StatusServiceUnavailable} {
			p.failNextWrites(errorPage(status))
			d.call("transact", incrementN).returns(`{"succeeded":true,"values":["%d"]}`, i+1)
		}

		impatient := l.start(t, config{nodes: p.urls, timeout: 2 * time.Second, prefix: d.prefix})
		p.failAll(errorPage(http.StatusNotFound))
		impatient.call("get", `"key":"@n"`).fails(notApplied)
		p.failAll(errorPage(http.StatusServiceUnavailable))
		impatient.call("put", `"key":"@n","value":"0"`).fails(outcomeUnknown)
	})
}

// The owner of a lock of 10 s renews it after 2.5 s, and must give it up after 8 s. The test measures time, so
// it does not run in parallel with others.
func TestSilentNode(t *testing.T) {
	const timeForRenewal = 5500 * time.Millisecond
	forEachLanguage(t, func(t *testing.T, l language) {
		d, p, other := l.connectThroughProxies(t, 0)
		d.startWatch()
		p.silenceLastUsed()

		start := time.Now()
		d.call("transact", incrementN).returns(`{"succeeded":true,"values":["1"]}`)
		if took := time.Since(start); took > timeForRenewal {
			t.Errorf("the write took %v, want at most %v", took, timeForRenewal)
		}

		d.wantEvent("put", "n", "1")
		other.call("get", `"key":"@n"`).hasValue("1")
	})
}

func TestResumedWatch(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		d, p, other := l.connectThroughProxies(t, 0)
		d.startWatch()
		other.call("put", `"key":"@a","value":"1"`).succeeds()
		d.wantEvent("put", "a", "1")

		// The next stream may replay the first change, and the watch omits the renewal.
		p.failAll(loseRequest)
		p.closeConnections()
		other.call("set_ttl", `"key":"@a","ttl_ms":600000`).succeeds()
		other.call("put", `"key":"@a","value":"2"`).succeeds()
		p.failAll(nil)
		d.wantEvent("put", "a", "2")

		p.closeConnections()
		other.call("delete", `"key":"@a"`).succeeds()
		d.wantEvent("delete", "a", "")
	})
}

// The accounts are in different partitions, so a transaction may arrive in several messages, and even in several streams.
func TestMirrorShowsWholeTransactions(t *testing.T) {
	t.Parallel()
	const accounts, transactions = 8, 40
	forEachLanguage(t, func(t *testing.T, l language) {
		d, p, other := l.connectThroughProxies(t, 0)
		d.call("mirror", `"prefix":"@"`).succeeds()
		d.call("next_view", "").returns("{}")

		var increments []string
		for i := range accounts {
			increments = append(increments, fmt.Sprintf(`{"op":"increment","key":"@%d","delta":1}`, i))
		}
		for n := 1; n <= transactions; n++ {
			other.send("transact", `"then":[%s]`, strings.Join(increments, ","))
			if n%10 == 0 {
				p.closeConnections()
			}

			view, _ := d.call("next_view", "").succeeds().(map[string]any)
			for i := range accounts {
				if view[d.prefix+strconv.Itoa(i)] != strconv.Itoa(n) {
					t.Fatalf("got the view %v, want %d in all %d accounts", view, n, accounts)
				}
			}
			other.finish("transact").succeeds()
		}
	})
}

func TestExpiringToken(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		c := secure.get(t)
		file := filepath.Join(t.TempDir(), "token")
		replaceToken := func(token string) {
			must(t, os.WriteFile(file+".new", []byte(token+"\n"), 0o600))
			must(t, os.Rename(file+".new", file))
		}

		replaceToken("hf_outdated")
		d := l.start(t, config{nodes: urlsOf(c), ca: filepath.Join(c.ClientCerts, "ca.crt"), tokenFile: file})
		lasting := createToken(t, c, "1h")
		expiring := createToken(t, c, "6s")
		replaceToken(expiring)
		d.call("get", `"key":"@a"`).returns("null")
		d.startWatch()

		replaceToken(lasting)
		for _, node := range c.Nodes {
			waitUntil(t, "the token has expired", func() bool {
				r, err := node.Do(t.Context(), http.MethodGet, "/v1/kv/a", "", "Authorization", "Bearer "+expiring)
				return err == nil && r.Status == http.StatusUnauthorized
			})
		}
		d.call("put", `"key":"@a","value":"1"`).succeeds()
		d.wantEvent("put", "a", "1")
	})
}

func createToken(t *testing.T, c *cluster.Cluster, ttl string) string {
	t.Helper()
	binary, err := cluster.Binary()
	must(t, err)
	out, err := exec.CommandContext(t.Context(), binary, "token", "create", "--role=admin", "--ttl="+ttl,
		"--certs-dir="+c.ClientCerts, "--server="+c.Coordinators[0].HTTP).Output()
	must(t, err)
	return strings.TrimSpace(string(out))
}

func TestWrongCA(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		d := l.start(t, config{nodes: urlsOf(secure.get(t)), timeout: 3 * time.Second})
		d.call("get", `"key":"@a"`).fails(notApplied).mentions("certificate")
		d.call("put", `"key":"@a","value":"1"`).fails(notApplied).mentions("certificate")

		watch := d.call("watch", `"prefix":"@"`)
		if watch.Error == "" { // a watch may begin only when its first event is requested
			watch = d.call("next_event", "")
		}
		watch.fails(notApplied).mentions("certificate")
	})
}

func TestWrongPort(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		closed := "http://" + closedAddress(t)
		d := l.start(t, config{nodes: []string{closed}, timeout: 2 * time.Second})
		d.call("get", `"key":"@a"`).fails(notApplied).mentions("refused")
		d.call("put", `"key":"@a","value":"1"`).fails(notApplied).mentions("refused")

		// A refused connection leaves no doubt about the write, so the next node's response is conclusive.
		d = l.start(t, config{nodes: []string{closed, closed, plain.get(t).Nodes[0].URL()}})
		d.call("delete", `"key":"@a","if_match":"\"0badcafe-1\""`).fails(preconditionFailed)
	})
}

// closedAddress returns an address that refuses connections. It is the client's end of a connection that lasts as long
// as the test, so that no other server can take its port.
func closedAddress(t *testing.T) string {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	t.Cleanup(func() { listener.Close() })
	conn, err := net.Dial("tcp", listener.Addr().String())
	must(t, err)
	t.Cleanup(func() { conn.Close() })
	return conn.LocalAddr().String()
}

// The lock passes from each language to the next, and excludes all others meanwhile.
func TestLockExcludesOtherLanguages(t *testing.T) {
	t.Parallel()
	const lock = `"name":"@{report}","ttl_ms":60000,"value":"owner %d"`
	prefix := rand.Text()
	var drivers []*driver
	for _, l := range append(slices.Clone(languages), languages[0]) {
		drivers = append(drivers, l.start(t, config{nodes: urlsOf(plain.get(t)), prefix: prefix}))
	}

	lastToken := int64(0)
	drivers[0].send("lock", lock, 0)
	for i, owner := range drivers {
		text := owner.finish("lock").text()
		token, err := strconv.ParseInt(text, 10, 64)
		if err != nil || token <= lastToken {
			t.Fatalf("got the token %s (%v), want more than %d", text, err, lastToken)
		}
		lastToken = token

		owner.call("put_locked", `"key":"@report","value":"%d"`, i).returns("true")
		for j, other := range drivers {
			other.call("lock_owner", `"name":"@{report}"`).returns(`{"value":"owner %d","token":%q}`, i, text)
			if j != i {
				other.call("try_lock", lock, j).fails(locked)
			}
		}

		if i+1 < len(drivers) {
			drivers[i+1].send("lock", lock, i+1)
		}
		owner.call("unlock", "").succeeds()
		owner.call("is_held", "").returns("false")
		owner.call("put_locked", `"key":"@report","value":"late"`).returns("false")
	}
	drivers[0].call("lock_owner", `"name":"@{report}"`).returns("null")
}

// A token that is ahead of the clock must still rise, which requires all 64 bits.
func TestLockTokenAheadOfClock(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		d := l.connect(t)
		d.call("put", `"key":"@{report}token","value":"9007199254740992"`).succeeds()
		d.call("lock", `"name":"@{report}","ttl_ms":60000`).returns(`"9007199254740993"`)
	})
}

func TestLockIsRenewedUntilItsOwnerIsCutOff(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		d, p, other := l.connectThroughProxies(t, 0)
		d.call("lock", `"name":"@{report}","ttl_ms":4000`).text()

		// A renewal changes the ETag, and five of them take longer than the TTL.
		current, _ := other.call("get", `"key":"@{report}lock"`).succeeds().(map[string]any)
		for range 5 {
			current, _ = other.call("wait", `"key":"@{report}lock","etag":%q`, current["etag"]).succeeds().(map[string]any)
			if current == nil {
				t.Fatal("the lock has expired")
			}
		}
		d.call("is_held", "").returns("true")

		p.failAll(loseRequest)
		other.call("lock", `"name":"@{report}","ttl_ms":60000`).text()
		d.call("is_held", "").returns("false")

		p.failAll(nil)
		d.call("put_locked", `"key":"@report","value":"late"`).returns("false")
		d.call("unlock", "").succeeds()
		other.call("put_locked", `"key":"@report","value":"new"`).returns("true")
	})
}

// The response says that the client has the lock, but the lock has passed to another owner in the meantime.
func TestLockResponseAfterTTL(t *testing.T) {
	t.Parallel()
	forEachLanguage(t, func(t *testing.T, l language) {
		d, p, other := l.connectThroughProxies(t, 0)
		applied := make(chan struct{}, 1)
		release := make(chan struct{})
		p.failNextWrites(slices.Repeat([]fault{holdResponses(applied, release)}, 100)...)

		d.send("try_lock", `"name":"@{report}","ttl_ms":1500`)
		await(t, "the node has granted the lock", applied)
		other.call("lock", `"name":"@{report}","ttl_ms":60000`).text()
		close(release)

		if got := d.finish("try_lock"); got.Error != outcomeUnknown {
			got.fails(lockLost)
		}
		other.call("put_locked", `"key":"@report","value":"new"`).returns("true")
	})
}
