package memlimit

import (
	"errors"
	"io/fs"
	"testing"

	automemlimit "github.com/KimMachineGun/automemlimit/memlimit"
)

func TestAbsentCgroupLimitIsNoError(t *testing.T) {
	t.Parallel()
	for name, test := range map[string]struct {
		bytes   uint64
		err     error
		want    int64
		wantErr error
	}{
		"a limit":            {bytes: 512 << 20, want: 512 << 20},
		"no limit":           {err: automemlimit.ErrNoLimit},
		"no cgroup":          {err: automemlimit.ErrNoCgroup},
		"another system":     {err: automemlimit.ErrCgroupsNotSupported},
		"an unreadable file": {err: fs.ErrPermission, wantErr: fs.ErrPermission},
	} {
		if got, err := cgroupLimit(test.bytes, test.err); got != test.want || !errors.Is(err, test.wantErr) {
			t.Errorf("%s: got %d, %v, want %d, %v", name, got, err, test.want, test.wantErr)
		}
	}
}
