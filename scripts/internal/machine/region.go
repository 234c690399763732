package machine

import (
	"errors"

	"github.com/holdfast-io/holdfast/scripts/internal/network"
)

const loopback = "127.0.0.1"

// Region has machines with equal limits, and the network between them.
type Region struct {
	spec     Spec
	network  *network.Network // nil without Spec.RoundTrip: all processes use the loopback device
	machines []*Machine
}

// NewRegion returns a region without machines. A process can have only one region with round trips at a time.
// The caller must call Close.
func NewRegion(spec Spec) (r *Region, err error) {
	r = &Region{spec: spec}
	if spec.RoundTrip > 0 {
		if r.network, err = network.New(); err != nil {
			return nil, errors.Join(ErrUnsupported, err)
		}
	}
	return r, nil
}

// Host returns the address at which the machines reach processes that run outside. That way has no delay.
func (r *Region) Host() string {
	if r.network == nil {
		return loopback
	}
	return r.network.Host()
}

// Add creates a machine with an empty disk. It keeps its files in dir.
func (r *Region) Add(name, dir string) (*Machine, error) {
	m, err := newMachine(r.spec, name, dir)
	if err != nil {
		return nil, err
	}
	others := r.machines
	r.machines = append(r.machines, m)
	if r.network == nil {
		return m, nil
	}
	if m.Host, m.enterNetwork, err = r.network.Place(name); err != nil {
		return nil, err
	}
	for _, other := range others {
		r.network.Delay(name, other.Name, r.spec.RoundTrip/2)
		r.network.Delay(other.Name, name, r.spec.RoundTrip/2)
	}
	return m, nil
}

// Machines returns the machines, in the order of their creation.
func (r *Region) Machines() []*Machine { return r.machines }

// WithoutLimits lifts the limits of the disks while prepare runs.
func (r *Region) WithoutLimits(prepare func() error) error {
	r.setUnlimited(true)
	defer r.setUnlimited(false)
	return prepare()
}

func (r *Region) setUnlimited(isUnlimited bool) {
	for _, m := range r.machines {
		m.Disk.SetUnlimited(isUnlimited)
	}
}

// DiskCounters returns the sums over the disks of all machines.
func (r *Region) DiskCounters() (sum Counters) {
	for _, m := range r.machines {
		one := m.Disk.Counters()
		sum.Reads += one.Reads
		sum.Writes += one.Writes
		sum.Bytes += one.Bytes
	}
	return sum
}

// Close removes the machines with their data, and the network. Their processes must have exited.
func (r *Region) Close() (err error) {
	for _, m := range r.machines {
		err = errors.Join(err, m.close())
	}
	r.machines = nil
	if r.network != nil {
		err = errors.Join(err, r.network.Close())
		r.network = nil
	}
	return err
}
