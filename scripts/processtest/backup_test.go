package processtest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/bucket"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

// fewBackupKeys is enough for the tests of commands whose work does not depend on the size of a backup.
const fewBackupKeys = 2000

// backupKeys is the number of keys of 1,000 bytes in the backups. HOLDFAST_BACKUP_KEYS sets it, for measurements.
var backupKeys = func() int {
	n, _ := strconv.Atoi(os.Getenv("HOLDFAST_BACKUP_KEYS"))
	return cmp.Or(n, map[bool]int{false: fewBackupKeys, true: 200_000}[isNightly()])
}()

func backupKey(i int) string { return fmt.Sprintf("data/%08d", i) }

// backupValue returns a value that cannot be compressed.
func backupValue(i int) []byte {
	value := make([]byte, 1000)
	rand.NewChaCha8([32]byte{byte(i), byte(i >> 8), byte(i >> 16), byte(i >> 24)}).Read(value)
	return value
}

func fillForBackup(t *testing.T, c *cluster.Cluster, count int) {
	t.Helper()
	user := newClient(t, client.Config{Timeout: time.Minute}, c.Nodes...)
	for from := 0; from < count; from += 1000 {
		var batch []client.Op
		for i := from; i < min(from+1000, count); i++ {
			batch = append(batch, client.PutOp(backupKey(i), backupValue(i)))
		}
		waitUntil(t, time.Minute, "a batch is written", func() error { _, err := user.Batch(t.Context(), batch); return err })
	}
}

// checkFilled fails unless the keys with a prefix are those of fillForBackup.
func checkFilled(t *testing.T, c *cluster.Cluster, prefix string, count int) {
	t.Helper()
	i := 0
	for item, err := range newClient(t, client.Config{Timeout: time.Minute}, c.Nodes...).List(t.Context(), prefix, client.WithValues()) {
		if err != nil {
			t.Fatalf("key %d: %v", i, err)
		}
		if got := "data/" + strings.TrimPrefix(item.Key, prefix); got != backupKey(i) {
			t.Fatalf("key %d: got %q, want %q with %q in place of data/", i, item.Key, backupKey(i), prefix)
		}
		if want := backupValue(i); !bytes.Equal(item.Value, want) {
			t.Fatalf("%s: got %d bytes %.20q, want %d bytes %.20q",
				item.Key, len(item.Value), item.Value, len(want), want)
		}
		i++
	}
	if i != count {
		t.Fatalf("%s has %d keys, want %d", prefix, i, count)
	}
}

// lose stops a cluster, and deletes all its directories.
func lose(t *testing.T, c *cluster.Cluster) {
	t.Helper()
	killAll(t, c.Members()...)
	for _, m := range c.Members() {
		must(t, m.Wipe())
	}
}

// runBackup runs holdfast backup, and checks its exit code and output. It may take longer than a minute.
func runBackup(t *testing.T, servers []*cluster.Member, code int, text string, args ...string) string {
	t.Helper()
	got, out := holdfastWithin(t, 20*time.Minute, servers, append([]string{"backup"}, args...)...)
	if got != code || !strings.Contains(out, text) {
		t.Fatalf("holdfast backup %q: got exit code %d, want %d and %q:\n%s", args, got, code, text, out)
	}
	t.Logf("backup %s: %s", args[0], out)
	return out
}

// newRepository returns an empty directory that is ready for backups.
func newRepository(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	runBackup(t, nil, 0, "is ready", "init", dir)
	return dir
}

// verifyNewestBackup runs backup verify, expects the text in its output, and returns the name of the backup.
func verifyNewestBackup(t *testing.T, text string, args ...string) string {
	t.Helper()
	out := runBackup(t, nil, 0, text, append([]string{"verify"}, args...)...)
	match := regexp.MustCompile(`Backup (\S+) is intact`).FindStringSubmatch(out)
	if match == nil {
		t.Fatalf("backup verify named no intact backup:\n%s", out)
	}
	return match[1]
}

func mustDo(t *testing.T, m *cluster.Member, status int, method, path, body string, headers ...string) *cluster.Response {
	t.Helper()
	r, err := m.Do(t.Context(), method, path, body, headers...)
	if err != nil || r.Status != status {
		t.Fatalf("%s %s: got %.500s, %v, want status %d", method, path, fmt.Sprint(r), err, status)
	}
	return r
}

// firstEvent returns the first event of a watch.
func firstEvent(t *testing.T, c *cluster.Cluster, cursor string) client.Event {
	t.Helper()
	for e, err := range newClient(t, client.Config{Timeout: time.Minute}, c.Nodes...).Watch(t.Context(), "page", client.FromCursor(cursor)) {
		must(t, err)
		return e
	}
	return client.Event{}
}

func TestLostClusterReturnsInAnotherShape(t *testing.T) {
	t.Parallel()
	dir := newRepository(t)
	old := start(t, withRedis(cluster.Options{Nodes: 3, Partitions: 16}))
	fillForBackup(t, old, backupKeys)
	must(t, old.RunRedis(t.Context(), old.Nodes[0], collectionWrites))

	const increment = `{"then":[{"op":"increment","key":"counter","delta":1}]}`
	once := []string{"Idempotency-Key", "once", "Content-Type", "application/json"}
	large := strings.Repeat("0123456789abcdef", 8<<20/16)
	n := old.Nodes[0]
	etag := mustDo(t, n, 201, "PUT", "/v1/kv/page?ttl=1h", "<p>", "Content-Type", "text/html", "Content-Encoding", "br").Header.Get("ETag")
	mustDo(t, n, 201, "PUT", "/v1/kv/expired?ttl=1ms", "v")
	mustDo(t, n, 201, "PUT", "/v1/kv/%FF%00", "")
	mustDo(t, n, 201, "PUT", "/v1/kv/large", large)
	mustDo(t, n, 200, "POST", "/v1/txn", increment, once...)
	mustDo(t, n, 201, "PUT", "/v1/kv/changed", "first", once...)
	mustDo(t, n, 200, "PUT", "/v1/kv/changed", "second")
	mustDo(t, n, 201, "PUT", "/v1/kv/deleted", "v")
	mustDo(t, n, 204, "DELETE", "/v1/kv/deleted", "", once...)
	mustDo(t, n, 404, "GET", "/v1/kv/expired", "")
	cursor := firstEvent(t, old, "").Cursor

	runBackup(t, old.Nodes, 0, "Backup first captures", "create", dir, "--name", "first", "--rate", "1GiB")
	runBackup(t, old.Coordinators, 0, "Backup second captures", "create", dir, "--name", "second")
	runBackup(t, old.Nodes, 3, "not empty", "restore", dir, "second")
	mustDo(t, n, 200, "GET", "/v1/kv/changed", "")
	lose(t, old)

	runBackup(t, nil, 0, "1 backup deleted", "delete", dir, "first")
	runBackup(t, nil, 0, "second", "list", dir)
	runBackup(t, nil, 0, "contained every key", "verify", dir, "--restore")

	c := start(t, withRedis(cluster.Options{Nodes: 5, Partitions: 64}))
	runBackup(t, c.Nodes, 0, fmt.Sprintf("Restored %d keys", backupKeys+collectionKeys+5), "restore", dir, "second")
	checkFilled(t, c, "data/", backupKeys)
	n = c.Nodes[4]
	waitUntil(t, time.Minute, "the node serves", func() error { return n.Get(t.Context(), "/v1/kv/page", nil) })
	must(t, c.RunRedis(t.Context(), n, collectionReads))

	h := mustDo(t, n, 200, "GET", "/v1/kv/page", "").Header
	expiresIn := h.Get("Holdfast-Expires-In")
	if left, _ := strconv.ParseFloat(expiresIn, 64); left <= 0 || left >= 3600 {
		t.Errorf("the restored page has Holdfast-Expires-In %q, want between 0 and 3600", expiresIn)
	}
	if got := h.Get("Content-Type"); got != "text/html" {
		t.Errorf("the restored page has Content-Type %q, want text/html", got)
	}
	if got := h.Get("Content-Encoding"); got != "br" {
		t.Errorf("the restored page has Content-Encoding %q, want br", got)
	}

	mustDo(t, n, 412, "PUT", "/v1/kv/page", "", "If-Match", etag)
	mustDo(t, n, 200, "GET", "/v1/kv/%FF%00", "")
	if e := firstEvent(t, c, cursor); e.Kind != client.EventResync {
		t.Errorf("a watch from the old cursor %q begins with %+v, want a resync", cursor, e)
	}

	// The clients retry their requests, and get the first results.
	if r := mustDo(t, n, 200, "POST", "/v1/txn", increment, once...); !strings.Contains(r.Body, `"value":"1"`) {
		t.Errorf("the retried transaction got %s", r.Body)
	}
	etag = mustDo(t, n, 201, "PUT", "/v1/kv/changed", "first", once...).Header.Get("ETag")
	mustDo(t, n, 412, "PUT", "/v1/kv/changed", "", "If-Match", etag)
	mustDo(t, n, 422, "PUT", "/v1/kv/changed", "another request", once...)
	if r := mustDo(t, n, 204, "DELETE", "/v1/kv/deleted", "", once...); r.Header.Get("Holdfast-Existed") != "true" {
		t.Errorf("the retried deletion got %v", r.Header)
	}
	for key, want := range map[string]string{"counter": "1", "changed": "second", "large": large} {
		if got := mustDo(t, n, 200, "GET", "/v1/kv/"+key, "").Body; got != want {
			t.Errorf("%s is %.20q, want %.20q", key, got, want)
		}
	}

	// The results are in the next backup too, once each.
	// The restore has also begun with a result in each of the 64 partitions.
	runBackup(t, c.Nodes, 0, "", "create", dir, "--name", "third", "--rate", "1GiB")
	runBackup(t, nil, 0, "67 results of Idempotency-Keys", "verify", dir)

	runBackup(t, c.Nodes, 3, "--overwrite", "restore", dir, "second", "--prefix", "data/")
	runBackup(t, c.Nodes, 0, fmt.Sprintf("Restored %d keys", backupKeys), "restore", dir, "second", "--prefix", "data/", "--to", "copy/")
	checkFilled(t, c, "copy/", backupKeys)

	mustDo(t, n, 200, "PUT", "/v1/kv/changed", "third")
	runBackup(t, c.Nodes, 0, "Restored 1 key", "restore", dir, "second", "--prefix", "changed", "--overwrite")
	if got := mustDo(t, n, 200, "GET", "/v1/kv/changed", "").Body; got != "second" {
		t.Errorf("got %q after --overwrite, want the backup's value", got)
	}
}

// flipBackupBit damages one partition of a backup. A second call repairs it.
func flipBackupBit(t *testing.T, dir, name string, id partition.ID) {
	t.Helper()
	m, err := openRepository(t, dir).Open(t.Context(), name)
	must(t, err)
	block := m.Partitions[id].Snapshot[0]
	path := filepath.Join(dir, "objects", m.Objects[block.Object].Name+".blocks")

	data, err := os.ReadFile(path)
	must(t, err)
	data[block.Offset] ^= 1
	must(t, os.WriteFile(path, data, 0o600))
}

func openRepository(t *testing.T, dir string) backup.Repository {
	t.Helper()
	files, err := bucket.Open(dir)
	must(t, err)
	return backup.Repository{Bucket: files}
}

func TestBrokenRestoreContinues(t *testing.T) {
	t.Parallel()
	dir := newRepository(t)
	old := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 64})
	fillForBackup(t, old, backupKeys)
	runBackup(t, old.Nodes, 0, "", "create", dir, "--name", "a", "--rate", "1GiB")
	runBackup(t, old.Nodes, 0, " 0 B of them new", "create", dir, "--name", "b")
	runBackup(t, old.Nodes, 0, "", "create", dir, "--name", "full", "--rate", "1GiB", "--full")
	lose(t, old)

	flipBit := func() { flipBackupBit(t, dir, "a", 20) }
	flipBit()
	runBackup(t, nil, 1, "partition-20: the backup is damaged", "verify", dir, "a")
	must(t, os.WriteFile(filepath.Join(dir, "backups", "unreadable.json.gz"), []byte("?"), 0o600))
	runBackup(t, nil, 1, "Backup full is intact", "verify", dir)

	c := start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4})
	n := c.Nodes[0]
	runBackup(t, c.Nodes, 1, "the restore continues", "restore", dir, "a")
	killAll(t, c.Members()...)
	must(t, c.Start())
	waitForReplicas(t, c)

	for _, request := range [][2]string{
		{"GET", "/v1/kv/" + backupKey(0)},
		{"GET", "/v1/kv/k?consistency=stale"},
		{"PUT", "/v1/kv/k"},
		{"GET", "/v1/kv"},
		{"DELETE", "/v1/kv?prefix=d"},
	} {
		if r := mustDo(t, n, 503, request[0], request[1], ""); !strings.Contains(r.Body, "being restored") {
			t.Errorf("%v: got %s", request, r.Body)
		}
	}
	mustDo(t, n, 503, "POST", "/v1/batch", `{"operations":[{"op":"get","key":"k"}]}`, "Content-Type", "application/json")
	mustDo(t, n, 503, "POST", "/v1/txn", `{"then":[{"op":"get","key":"k"}]}`, "Content-Type", "application/json")
	mustDo(t, n, 503, "GET", "/v1/kv", "", "Holdfast-Restore", "another")

	waitForExitCode(t, c.Nodes, 6, []string{"a restore is not complete"}, "status")
	runBackup(t, c.Nodes, 1, "is not complete", "create", dir)
	runBackup(t, c.Nodes, 3, "another backup", "restore", dir, "b")

	var seen mapjson.Cluster
	must(t, n.Get(t.Context(), "/v1/cluster", &seen))
	left := 0
	for i := range backupKeys {
		if int(partition.OfString(backupKey(i), 64)) >= seen.Restore.Partitions {
			left++
		}
	}

	flipBit()
	runBackup(t, c.Nodes, 0, fmt.Sprintf("Restored %d keys", left), "restore", dir, "a")
	checkFilled(t, c, "data/", backupKeys)
	mustDo(t, n, 503, "POST", "/v1/batch", `{"operations":[{"op":"put","key":"late","value":""}]}`, "Content-Type",
		"application/json", "Holdfast-Restore", seen.Restore.ID)
	runBackup(t, c.Nodes, 0, "already complete", "restore", dir, "a")

	mustRun(t, c.Nodes, "delete", "--prefix", "data/", "--yes")
	// Until the deletes are flushed, a list passes over all old values, and the first one may have to read them from
	// disk. On a busy machine that takes longer than the restore waits for its own list.
	checkFilled(t, c, "data/", 0)
	flipBit()
	runBackup(t, c.Nodes, 1, "damaged", "restore", dir, "a")
	runBackup(t, c.Nodes, 0, "may lack some of the backup's keys", "restore", dir, "a", "--abort")
	writeAndRead(t, c, "open")

	runBackup(t, c.Nodes, 1, "damaged partitions: [20]", "restore", dir, "a", "--prefix", "data/", "--to", "copy/")
	has := map[string]bool{}
	for item, err := range newClient(t, client.Config{Timeout: time.Minute}, c.Nodes...).List(t.Context(), "") {
		must(t, err)
		has[item.Key] = true
	}
	for i := range backupKeys {
		if key := backupKey(i); partition.OfString(key, 64) != 20 && (!has[key] || !has[strings.Replace(key, "data/", "copy/", 1)]) {
			t.Fatalf("%s of an intact partition, or its copy, is missing", key)
		}
	}
}

func TestNodesMakeBackupsWithPermissions(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	options := cluster.Options{Coordinators: 1, Nodes: 3, Partitions: 4, Secure: true}
	old := accessCluster{start(t, options), t}
	runBackup(t, nil, 0, "is ready", "init", dir)
	old.run("backup", "schedule", "set", dir, "--every", "1s", "--keep", "2")
	old.run("role", "set", "app", "--grant", "read,write:app/")
	old.run("user", "set", "ci", "--role", "app")
	old.run("cert", "revoke", "client/stolen")
	token := old.newToken("--ttl", "1h")
	old.run("put", "app/k", "v")

	job := tokenText.FindString(old.run("token", "create", "--role", "backup"))
	jobFile := filepath.Join(t.TempDir(), "token")
	must(t, os.WriteFile(jobFile, []byte(job), 0o600))
	old.run("backup", "create", newRepository(t), "--token-file", jobFile)
	old.run("token", "revoke", idOf(job))
	for _, path := range []string{"GET /v1/rbac-policy", "POST /v1/capture"} {
		method, path, _ := strings.Cut(path, " ")
		mustDo(t, old.Nodes[0], http.StatusForbidden, method, path, "", "Authorization", "Bearer "+token)
	}

	// Another node must take over the schedule from the one that makes the backups.
	var before status.Status
	must(t, old.Get(t.Context(), "/v1/status", &before))
	killAll(t, old.Member(string(before.Backups.Node)))
	killedAt := time.Now()
	waitUntil(t, time.Minute, "two newer backups are the only ones", func() error {
		var list struct{ Backups []backup.Summary }
		_, out := holdfast(t, nil, "backup", "list", dir, "--json")
		if err := json.Unmarshal([]byte(out), &list); err != nil || len(list.Backups) != 2 || list.Backups[0].Time.Before(killedAt) {
			return errors.New(out)
		}
		return nil
	})

	waitUntil(t, time.Minute, "the cluster knows its last backup", func() error {
		var s status.Status
		if err := old.Get(t.Context(), "/v1/status", &s); err != nil || s.Backups.Last == nil || s.Backups.Last.Time.Before(killedAt) {
			return fmt.Errorf("got %+v, %v", s.Backups, err)
		}
		return nil
	})

	lose(t, old.Cluster)
	name := verifyNewestBackup(t, "roles [app], users [ci=app], tokens ["+idOf(token), dir)

	options.Nodes = 1
	c := accessCluster{start(t, options), t}
	c.run("backup", "schedule", "set", dir, "--every", "1s", "--keep", "2")
	runBackup(t, c.Nodes, 3, "had replication-factor 3", "restore", dir, name, "--certs-dir", c.ClientCerts)
	if out := c.run("cert", "revoked"); strings.Contains(out, "client/stolen") {
		t.Errorf("a rejected restore has changed the RBAC policy:\n%s", out)
	}
	if out := c.run("backup", "restore", dir, name, "--allow-weaker"); !strings.Contains(out, "Repeat any revocations") {
		t.Errorf("a restore without --rbac-policy does not mention later revocations:\n%s", out)
	}
	if out := c.run("cert", "revoked"); !strings.Contains(out, "client/stolen") {
		t.Errorf("a restore without --rbac-policy has dropped a revocation:\n%s", out)
	}
	if out := c.run("backup", "restore", dir, name,
		"--rbac-policy"); !strings.Contains(out, "has not restored the RBAC policy") ||
		strings.Contains(out, "Restoring them") {
		t.Errorf("--rbac-policy after the end of the restore:\n%s", out)
	}
	if out := c.run("token", "list"); strings.Contains(out, idOf(token)) {
		t.Fatalf("the old token is back:\n%s", out)
	}

	c.run("delete", "app/k")
	if out := c.run("backup", "restore", dir, name, "--rbac-policy",
		"--allow-weaker"); !strings.Contains(out, "Restoring them") || strings.Contains(out, "Warning") {
		t.Errorf("--rbac-policy with an empty cluster:\n%s", out)
	}
	waitUntil(t, time.Minute, "the old token reads the key", func() error { // the restore ends with a new epoch
		if status := statusOf(t, c.Nodes[0], token, "app/k"); status != http.StatusOK {
			return fmt.Errorf("got status %d", status)
		}
		return nil
	})
	if out := c.run("user", "list") + c.run("cert", "revoked"); !strings.Contains(out, "ci") || !strings.Contains(out, "client/stolen") {
		t.Errorf("users and revoked certificates:\n%s", out)
	}
}
