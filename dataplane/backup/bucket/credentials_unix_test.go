//go:build unix

package bucket

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// A pipe stands for a file on a dead mount. A node's shutdown waits for the call.
func TestHangingProfileIsAbandoned(t *testing.T) {
	for _, variable := range []string{"AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE"} {
		t.Run(variable, func(t *testing.T) { checkHangingFileIsAbandoned(t, variable) })
	}
}

func checkHangingFileIsAbandoned(t *testing.T, variable string) {
	path := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	t.Setenv(variable, path)
	t.Setenv("AWS_ACCESS_KEY_ID", "")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "")
	b, err := Open("s3://shop?region=here&endpoint=http://127.0.0.1:1")
	if err != nil {
		t.Fatal(err)
	}

	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	done := make(chan error, 1)
	go func() { done <- b.Put(ctx, "backups/a", nil) }()
	pipe, err := os.OpenFile(path, os.O_WRONLY, 0) // this returns when the client has opened the file
	if err != nil {
		t.Fatal(err)
	}
	defer pipe.Close()

	cancel()
	if err := <-done; !errors.Is(err, context.Canceled) {
		t.Errorf("got %v, want context.Canceled", err)
	}

	if _, err := pipe.WriteString("[default]\naws_access_key_id=a\naws_secret_access_key=b\n"); err != nil {
		t.Error(err)
	}
}
