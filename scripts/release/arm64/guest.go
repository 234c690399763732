package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// These are the two ends of the link between this machine and the guest.
const (
	hostAddress  = "10.9.0.1"
	guestAddress = "10.9.0.2"
)

// guest is an emulated arm64 machine, as guest.sh prepares it. It has an ext4 disk at /data, and sees a directory of
// this machine at /share.
type guest struct {
	qemu  *cluster.Process
	share string
}

// startGuest boots a guest with a binary of holdfast. Its files are in dir.
func startGuest(ctx context.Context, image, binary, dir string) (*guest, error) {
	g := &guest{share: filepath.Join(dir, "share")}
	disk := filepath.Join(dir, "disk")
	if err := os.Mkdir(g.share, 0o700); err != nil {
		return nil, err
	}
	if err := requireOwnNetwork(); err != nil {
		return nil, err
	}
	for _, command := range [][]string{
		{"cp", binary, filepath.Join(g.share, "holdfast")},
		{"mkfs.ext4", "-q", disk, "8G"},
		{"ip", "link", "set", "lo", "up"},
		{"ip", "tuntap", "add", "guest", "mode", "tap"},
		{"ip", "address", "add", hostAddress + "/24", "dev", "guest"},
		{"ip", "link", "set", "guest", "up"},
	} {
		if err := runLocally(ctx, command...); err != nil {
			return nil, err
		}
	}

	g.qemu = &cluster.Process{Name: "QEMU", Log: filepath.Join(dir, "console.log"), Args: []string{
		"qemu-system-aarch64", "-machine", "virt", "-cpu", "cortex-a76", "-m", "2048", "-nographic", "-no-reboot",
		"-kernel", filepath.Join(image, "kernel"), "-initrd", filepath.Join(image, "initramfs"),
		"-append", "console=ttyAMA0 quiet panic=-1 mitigations=off cryptomgr.notests address=" + guestAddress,
		"-netdev", "tap,id=link,ifname=guest,script=no,downscript=no", "-device", "virtio-net-pci,netdev=link,romfile=",
		"-drive", "if=virtio,format=raw,file=" + disk,
		"-virtfs", "local,mount_tag=share,security_model=none,path=" + g.share,
	}}
	if err := g.qemu.Start(); err != nil {
		return nil, err
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	err := wait.Until(ctx, "the guest has booted", func(ctx context.Context) error {
		if !g.qemu.Running() {
			cancel()
		}
		return g.run(ctx, "true")
	})
	if err != nil {
		g.stop()
		return nil, fmt.Errorf("%w; its console:\n%s", err, g.qemu.LogTail(20))
	}
	return g, nil
}

// requireOwnNetwork keeps the guest's shell, which asks for no password, off any real network.
func requireOwnNetwork() error {
	devices, err := net.Interfaces()
	for _, device := range devices {
		if device.Flags&net.FlagUp != 0 {
			return errors.New("the guest requires a new network namespace: run make arm64-test as root")
		}
	}
	return err
}

func (g *guest) stop() { g.qemu.Stop(10 * time.Second) }

// run runs a shell script in the guest, until its first failure.
func (g *guest) run(ctx context.Context, script string) error {
	dialer := net.Dialer{Timeout: 5 * time.Second}
	conn, err := dialer.DialContext(ctx, "tcp", guestAddress+":23")
	if err != nil {
		return err
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { _ = conn.Close() })()

	const success = "exit code 0\n"
	if _, err := fmt.Fprintf(conn, "(set -e\n%s\n) 2>&1 </dev/null; echo exit code $?; exit\n", script); err != nil {
		return err
	}
	out, err := io.ReadAll(conn)
	if err != nil || !strings.HasSuffix(string(out), success) {
		return errors.Join(fmt.Errorf("in the guest: %s: %s", script, out), err, ctx.Err())
	}
	return nil
}

func runLocally(ctx context.Context, command ...string) error {
	if out, err := exec.CommandContext(ctx, command[0], command[1:]...).CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w: %s", strings.Join(command, " "), err, out)
	}
	return nil
}
