package processtest

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/backup/bucket"
	"github.com/holdfast-io/holdfast/dataplane/backup/restore"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

var errKilled = errors.New("the command was killed")

// stepHook runs in place of a step of a restore. send gives the step to the coordinators.
type stepHook func(send func() error) error

func killAfterStep(send func() error) error { return errors.Join(send(), errKilled) }
func killBeforeStep(func() error) error     { return errKilled }

// restoreFixture is a cluster of one node, and a backup of its only key.
type restoreFixture struct {
	*cluster.Cluster
	t   *testing.T
	dir string
}

// restore restores the backup, with a hook in place of the first step to a phase.
func (s restoreFixture) restore(phase partition.RestorePhase, hook stepHook) error {
	return s.run(s.newJob(), phase, hook)
}

func (s restoreFixture) newJob() *restore.Restore {
	files, err := bucket.Open(s.dir)
	must(s.t, err)
	r := &restore.Restore{
		Repository: backup.Repository{Bucket: files},
		Client:     client.Config{Servers: []string{s.Nodes[0].HTTP}, Certificates: s.Client, Timeout: time.Minute},
	}
	r.Manifest, err = r.Repository.Open(s.t.Context(), "a")
	must(s.t, err)
	return r
}

func (s restoreFixture) run(r *restore.Restore, phase partition.RestorePhase, hook stepHook) error {
	r.Step = func(ctx context.Context, step partition.RestoreStep) error {
		send := func() error {
			body, _ := json.Marshal(step)
			got, err := s.Coordinators[0].Do(ctx, http.MethodPost, "/v1/restore", string(body), "Content-Type", "application/json")
			if err != nil || got.Status != http.StatusOK {
				return fmt.Errorf("got %v, %w", got, err)
			}
			s.waitForPhase(step.Restore.Phase)
			return nil
		}
		if step.Restore.Phase != phase {
			return send()
		}
		phase = ""
		return hook(send)
	}

	_, err := r.All(s.t.Context())
	return err
}

func (s restoreFixture) waitForPhase(phase partition.RestorePhase) {
	s.t.Helper()
	waitUntil(s.t, time.Minute, "the node knows the phase "+string(phase), func() error {
		var seen mapjson.Cluster
		if err := s.Nodes[0].Get(s.t.Context(), "/v1/cluster", &seen); err != nil || seen.Restore.Phase != phase {
			return fmt.Errorf("got %+v, %w", seen.Restore, err)
		}
		return nil
	})
}

// takeKey checks the value of the key, and deletes it.
func (s restoreFixture) takeKey(want string) {
	s.t.Helper()
	if got := mustRun(s.t, s.Nodes, "get", "k"); strings.TrimSpace(got) != want {
		s.t.Fatalf("got %q, want %q", got, want)
	}
	mustRun(s.t, s.Nodes, "delete", "k")
}

func (s restoreFixture) wantError(err error, text string) {
	s.t.Helper()
	if err == nil || !strings.Contains(err.Error(), text) {
		s.t.Fatalf("got %v, want %q", err, text)
	}
}

func TestRestoreSurvivesKilledAndPausedCommands(t *testing.T) {
	t.Parallel()
	s := restoreFixture{start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4}), t, newRepository(t)}
	mustRun(t, s.Nodes, "put", "k", "backup")
	runBackup(t, s.Nodes, 0, "", "create", s.dir, "--name", "a")
	s.takeKey("backup")

	// A client writes just before the cluster closes, and the command is killed before it looks for keys again.
	s.wantError(s.restore(partition.RestoreChecking, func(send func() error) error {
		mustRun(t, s.Nodes, "put", "k", "client")
		return killAfterStep(send)
	}), "killed")
	runBackup(t, s.Nodes, 3, "not empty", "restore", s.dir, "a")
	s.takeKey("client")

	// The first command finds the keys of a second one, and must not open the cluster.
	s.wantError(s.restore(partition.RestoreChecking, func(send func() error) error {
		must(t, send())
		s.wantError(s.restore(partition.RestoreComplete, killBeforeStep), "killed")
		return nil
	}), "the restore continues")
	mustDo(t, s.Nodes[0], 503, "GET", "/v1/kv/k", "")

	// A command is paused before its last step. It must not end the next restore of the same backup.
	s.wantError(s.restore(partition.RestoreComplete, func(send func() error) error {
		runBackup(t, s.Nodes, 0, "may lack some of the backup's keys", "restore", s.dir, "a", "--abort")
		s.takeKey("backup")
		s.wantError(s.restore(partition.RestoreWriting, killAfterStep), "killed")
		return send()
	}), "another restore")
	mustDo(t, s.Nodes[0], 503, "GET", "/v1/kv/k", "")

	// A command is paused before it writes. Another one completes the restore, but loses the last reply.
	s.wantError(s.restore(partition.RestoreWriting, func(send func() error) error {
		s.wantError(s.restore(partition.RestoreComplete, killAfterStep), "already complete")
		s.takeKey("backup")
		mustRun(t, s.Nodes, "put", "k", "client")
		return send()
	}), "already complete")
	runBackup(t, s.Nodes, 0, "already complete", "restore", s.dir, "a")
	s.takeKey("client")
}

func TestRestoreVerifiesItsResult(t *testing.T) {
	t.Parallel()
	s := restoreFixture{start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4}), t, newRepository(t)}
	mustRun(t, s.Nodes, "put", "k", "backup")
	runBackup(t, s.Nodes, 0, "", "create", s.dir, "--name", "a")

	changeBeforeEnd := func(op client.Op) {
		s.takeKey("backup")
		s.wantError(s.restore(partition.RestoreComplete, killBeforeStep), "killed")
		var seen mapjson.Cluster
		must(t, s.Nodes[0].Get(t.Context(), "/v1/cluster", &seen))
		config := client.Config{Timeout: time.Minute, Header: http.Header{"Holdfast-Restore": {seen.Restore.ID}}}
		_, err := newClient(t, config, s.Nodes...).Batch(t.Context(), []client.Op{op})
		must(t, err)
	}

	for _, op := range []client.Op{client.DeleteOp("k"), client.PutOp("k", []byte("other"))} {
		changeBeforeEnd(op)
		runBackup(t, s.Nodes, 0, "verified", "restore", s.dir, "a")
	}

	runBackup(t, nil, 0, "is pinned", "pin", s.dir, "a")
	runBackup(t, nil, 3, "backup unpin", "delete", s.dir, "a")
	runBackup(t, nil, 0, "not pinned", "unpin", s.dir, "a")

	changeBeforeEnd(client.PutOp("extra", nil))
	runBackup(t, s.Nodes, 1, "it has more keys", "restore", s.dir, "a")
	runBackup(t, nil, 3, "a restore or a verification reads a", "delete", s.dir, "a")
}

func TestEncryptedScheduledBackupRestores(t *testing.T) {
	t.Parallel()
	s := restoreFixture{start(t, cluster.Options{Coordinators: 1, Nodes: 1, Partitions: 4}), t, t.TempDir()}
	file := filepath.Join(t.TempDir(), "key")
	must(t, os.WriteFile(file, []byte(strings.Repeat("5a", 32)), 0o600))
	key := "--encryption-key-file=" + file
	mustRun(t, s.Nodes, "put", "k", "secret")

	runBackup(t, nil, 0, "", "init", s.dir)
	runBackup(t, s.Nodes, 0, "encrypted", "schedule", "set", s.dir, key)
	waitForExitCode(t, nil, 0, []string{"schedule"}, "backup", "list", s.dir, key)
	name := verifyNewestBackup(t, "the key authenticates it", s.dir, key)

	runBackup(t, s.Nodes, 1, "the backup is encrypted", "create", s.dir, "--name", "plain")
	runBackup(t, s.Nodes, 2, "path of a file", "create", t.TempDir(), "--encryption-key-file", "")

	s.takeKey("secret")
	runBackup(t, s.Nodes, 1, "the backup is encrypted", "restore", s.dir, name)
	runBackup(t, s.Nodes, 0, "Restored 1 key", "restore", s.dir, name, key)
	s.takeKey("secret")
}
