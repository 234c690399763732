package sandbox

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
)

func TestRolesShareWorkers(t *testing.T) {
	t.Parallel()
	// The step a1 sends the text 1 with the role a. The step -a1 ends that script, whether it runs or waits.
	// In a/x1, the caller is the subject x.
	for name, test := range map[string]struct {
		workers            int
		steps, wantStarted string
	}{
		"without roles, scripts use all workers": {4, "1 2 3 4 5", "1 2 3 4"},
		"a text gets half":                       {4, "1 1 1 2", "1 1 2"},
		"each role has its own half":             {4, "a1 a1 a1 b1", "a1 a1 b1"},
		"a role leaves a worker":                 {4, "a1 a2 a3 a4 b1 -b1 b2", "a1 a2 a3 b1 b2"},
		"two roles leave a worker":               {4, "a1 a2 a3 a4 b1 b2 -a1 c1", "a1 a2 a3 b1 c1"},
		"the role with fewer workers is next":    {6, "a1 a2 a3 b1 b2 a4 b3 -b1", "a1 a2 a3 b1 b2 b3"},
		"roles take turns":                       {1, "a1 a2 b1 b2 c1 -a1 -b1 -c1 -a2", "a1 b1 c1 a2 b2"},
		"a subject gets one worker":              {4, "a/x1 a/x2 a/y1", "a/x1 a/y1"},
		"subjects take turns":                    {1, "a/x1 a/x2 a/x3 a/y1 -a/x1 -a/y1", "a/x1 a/y1 a/x2"},
		"subjects leave a worker to other roles": {3, "a/x1 a/y1 a/z1 b1", "a/x1 a/y1 b1"},
		"a script leaves the queue":              {1, "a1 b1 c1 d1 -b1 -a1", "a1 c1"},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := &NewPool(test.workers, 0).scheduler
			all, endAll := context.WithCancel(t.Context())
			ends := map[string]func(){}
			starts := make(chan string, len(test.steps))

			for step := range strings.FieldsSeq(test.steps) {
				if end := ends[step]; end != nil {
					end()
				} else {
					ctx, cancel := context.WithCancel(all)
					defer cancel()
					ends["-"+step] = cancel
					role, subject, _ := strings.Cut(step[:len(step)-1], "/")
					go s.withWorker(ctx, &Script{Role: role, Subject: subject, Text: []byte(step[len(step)-1:])}, func() {
						starts <- step
						<-ctx.Done()
					})
				}
				synctest.Wait()
			}

			var started []string
			for len(starts) > 0 {
				started = append(started, <-starts)
			}
			if got := strings.Join(started, " "); got != test.wantStarted {
				t.Errorf("%s: started %s, want %s", name, got, test.wantStarted)
			}

			endAll()
			synctest.Wait()
			if s.running != 0 {
				t.Errorf("%s: %d workers are left, want 0", name, s.running)
			}
			if len(s.roles) != 0 {
				t.Errorf("%s: %d roles are left, want 0", name, len(s.roles))
			}
		})
	}
}
