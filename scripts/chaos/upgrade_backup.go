package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/backup"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// A continuous backup runs throughout an upgrade, and values with TTLs are written before each round of restarts.
// After each round, the binary that now runs must verify the repository, and the TTLs must have kept running. In the
// end, the newest point must restore with those TTLs.

const (
	// sessionPrefix sorts before ballastEnd, so that the checks of the history ignore these keys.
	sessionPrefix = "a-session-"
	// sessionsPerRound spreads the sessions over the partitions.
	sessionsPerRound = 16

	shortSessionTTL = 5 * time.Second
	longSessionTTL  = 24 * time.Hour
	// sessionTolerance covers the logged time that failovers lose, and the delay of a restored write.
	sessionTolerance = 5 * time.Second
)

// session is a key with a TTL, which was written between two times.
type session struct {
	key         string
	ttl         time.Duration
	from, until time.Time
}

func (u *upgrade) repository() string { return filepath.Join(u.dir, "repository") }

// runBackup runs "holdfast backup" of a binary against a cluster, and decodes its output unless into is nil.
func runBackup(ctx context.Context, p *binary, c *cluster.Cluster, into any, args ...string) error {
	var messages strings.Builder
	cmd := c.Command(ctx, append([]string{"backup"}, args...)...)
	cmd.Path = p.path
	cmd.Stderr = &messages

	out, err := cmd.Output()
	if err == nil && into != nil {
		err = json.Unmarshal(out, into)
	}
	if err != nil {
		return fmt.Errorf("backup %s of the %s binary: %w: %s", args[0], p.name, err, messages.String())
	}
	return nil
}

// startBackup begins the continuous backup with the old binary.
func (u *upgrade) startBackup(ctx context.Context) error {
	if !u.flags.Continuous {
		return nil
	}
	if err := os.Mkdir(u.repository(), 0o700); err != nil {
		return err
	}
	if err := u.cluster.RunCommand(ctx, "backup", "init", u.repository()); err != nil {
		return err
	}
	err := runBackup(ctx, &u.old, u.cluster, nil, "schedule", "set", u.repository(), "--changes-every", "1s")
	if err != nil {
		return err
	}
	return errors.Join(u.putSessions(ctx), u.awaitNewPoint(ctx, &u.old))
}

// awaitNewPoint waits until the repository has a point from after the call. Without faults, it must have no gap.
func (u *upgrade) awaitNewPoint(ctx context.Context, p *binary) error {
	since := time.Now()
	ctx, cancel := context.WithTimeout(ctx, spoolGrace+recoveryTimeout)
	defer cancel()

	var listed struct{ Windows []window }
	err := u.cluster.Wait(ctx, "the repository has a new point", func(ctx context.Context) error {
		wait.Sleep(ctx, 300*time.Millisecond) // each listing starts a process
		if err := runBackup(ctx, p, u.cluster, &listed, "list", u.repository()); err != nil {
			return err
		}
		if n := len(listed.Windows); n == 0 || !listed.Windows[n-1].To.After(since) {
			return fmt.Errorf("got the windows %v", listed.Windows)
		}
		return nil
	})
	if err != nil {
		return violation("the continuous backup has stopped: %v", err)
	}
	if !u.flags.Faults && len(listed.Windows) > 1 {
		return violation("the continuous backup has a gap: its windows are %v", listed.Windows)
	}
	return nil
}

func newSessionClient(c *cluster.Cluster) (*client.Client, error) {
	return client.New(client.Config{Servers: c.HTTPAddresses(), Timeout: time.Minute})
}

// putSessions writes further keys with short and long TTLs.
func (u *upgrade) putSessions(ctx context.Context) error {
	via, err := newSessionClient(u.cluster)
	if err != nil {
		return err
	}
	defer via.Close()

	for i := range sessionsPerRound {
		s := session{key: fmt.Sprint(sessionPrefix, len(u.sessions)), ttl: shortSessionTTL, from: time.Now()}
		if i%2 == 0 {
			s.ttl = longSessionTTL
		}
		if _, err := via.Put(ctx, s.key, nil, client.TTL(s.ttl)); err != nil {
			return err
		}
		s.until = time.Now()
		u.sessions = append(u.sessions, s)
	}
	return nil
}

// checkSessions checks that the sessions in a cluster have the TTL that real time has left them. With faults they may
// have more, because all replicas may have been down at the old cluster version.
func (u *upgrade) checkSessions(ctx context.Context, c *cluster.Cluster) error {
	via, err := newSessionClient(c)
	if err != nil {
		return err
	}
	defer via.Close()

	for _, s := range u.sessions {
		longest := max(0, s.ttl-time.Since(s.until)+sessionTolerance)
		if u.flags.Faults {
			longest = s.ttl
		}

		var left time.Duration
		if value, err := via.Get(ctx, s.key); err == nil {
			left = value.ExpiresIn
		} else if !errors.Is(err, client.ErrNotFound) {
			return err
		}

		if shortest := s.ttl - time.Since(s.from) - sessionTolerance; left < shortest || left > longest {
			return violation("%s has %v left of %v, want %v to %v", s.key, left, s.ttl, max(0, shortest), longest)
		}
	}
	return nil
}

// checkBackup follows a round of restarts, after which all processes run the binary p.
func (u *upgrade) checkBackup(ctx context.Context, p *binary) error {
	if !u.flags.Continuous {
		return nil
	}
	if err := u.checkSessions(ctx, u.cluster); err != nil {
		return err
	}
	if err := u.putSessions(ctx); err != nil {
		return err
	}
	if err := u.awaitNewPoint(ctx, p); err != nil {
		return err
	}
	if err := runBackup(ctx, p, u.cluster, nil, "verify", u.repository()); err != nil {
		return violation("%v", err)
	}
	u.log("the %s binary has verified the continuous backup, and %d TTLs are right", p.name, len(u.sessions))
	return nil
}

// checkRestore restores a new point when the short sessions in it have expired. That point is in
// the new formats, whereas its base backup is usually in the old ones.
func (u *upgrade) checkRestore(ctx context.Context) error {
	if !u.flags.Continuous {
		return nil
	}
	if err := u.checkBackup(ctx, &u.new); err != nil {
		return err
	}
	point := time.Now().Format(time.RFC3339Nano)
	if err := u.awaitNewPoint(ctx, &u.new); err != nil {
		return err
	}
	if u.new.clusterVersion < backup.ConfirmedTimeVersion {
		return nil
	}
	wait.Sleep(ctx, shortSessionTTL+sessionTolerance)

	options := cluster.Options{
		Binary:       u.new.path,
		Dir:          filepath.Join(u.dir, "restored"),
		Coordinators: 1,
		Nodes:        1,
		Partitions:   samplePartitions,
	}
	return cluster.Run(ctx, options, func(target *cluster.Cluster) error {
		err := runBackup(ctx, &u.new, target, nil, "restore", u.repository(), "--at", point, "--allow-weaker")
		if err != nil {
			return violation("%v", err)
		}
		u.log("a point after the upgrade is restored")
		return u.checkSessions(ctx, target)
	})
}
