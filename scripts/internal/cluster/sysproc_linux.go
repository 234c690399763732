package cluster

import "syscall"

// sysProcAttr puts a process into its own group, so that Ctrl-C in the terminal does not
// reach the process. The kernel kills the process when its parent dies.
func sysProcAttr() *syscall.SysProcAttr {
	return &syscall.SysProcAttr{Setpgid: true, Pdeathsig: syscall.SIGKILL}
}
