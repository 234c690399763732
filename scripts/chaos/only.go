package main

import (
	"context"
	"errors"
	"fmt"
	"path/filepath"
	"slices"

	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
)

// need is what a kind of fault needs besides processes. Each need takes root.
type need int

const (
	cuttableLinks need = iota + 1
	failingDisks
	hostNames
)

// choice is a kind of fault that -only can name.
type choice struct {
	kind
	needs     need
	configure func(o *cluster.Options) // nil: any cluster will do
	defect    overlay.Edit             // breaks the promise of a long kind
}

// isLong reports whether c is one of longFaults. c may be nil.
func (c *choice) isLong() bool { return c != nil && c.weight == 0 }

// choices returns all kinds of faults.
func choices() (all []choice) {
	add := func(needs need, kinds ...kind) {
		for _, k := range kinds {
			all = append(all, choice{kind: k, needs: needs})
		}
	}
	add(0, processFaults...)
	add(0, wipeFault)
	add(cuttableLinks, linkFaults...)
	add(failingDisks, diskFaults...)
	return append(all, longFaults...)
}

// choose returns the kinds that -only names.
func (p *program) choose() (chosen []choice, err error) {
	all := choices()
	for _, name := range p.Only {
		switch i := slices.IndexFunc(all, func(c choice) bool { return c.name == name }); {
		case name == "long":
			chosen = append(chosen, longFaults...)
		case i >= 0:
			chosen = append(chosen, all[i])
		default:
			var names []string
			for _, c := range all {
				names = append(names, c.name)
			}
			return nil, fmt.Errorf("-only %q: want \"long\" or one of %q", name, names)
		}
	}
	switch {
	case p.Sabotage && (len(chosen) == 0 || slices.ContainsFunc(chosen, func(c choice) bool { return !c.isLong() })):
		return nil, errors.New("-sabotage: only long kinds have a defect; try -only long")
	case p.Secure && slices.ContainsFunc(chosen, func(c choice) bool { return c.isLong() }):
		return nil, errors.New("-secure: long kinds run without certificates")
	}
	return chosen, nil
}

// runOnly runs a cluster with one kind of fault. With -sabotage it fails unless the kind notices its defect.
func (p *program) runOnly(ctx context.Context, c choice) error {
	one := *p
	one.Grey = p.Grey || c.needs == failingDisks
	if c.needs == cuttableLinks {
		one.Network = "namespaces"
	}
	if c.isLong() { // large values would change the disks' free space, and cause failovers on a busy machine
		one.Network, one.Large = "none", 0
	}
	if p.Dir != "" {
		one.Dir = filepath.Join(p.Dir, c.name)
	}
	return cli.InDirectory(one.Dir, p.Keep, func(dir string) error {
		if !p.Sabotage {
			return one.run(ctx, dir, &c)
		}
		one.Binary = filepath.Join(dir, "holdfast")
		if err := overlay.Build(ctx, dir, []overlay.Edit{c.defect}, "./cmd/holdfast", one.Binary); err != nil {
			return err
		}
		err := one.run(ctx, dir, &c)
		if ctx.Err() != nil || !errors.Is(err, errViolation) {
			return errors.Join(errors.New("the planted defect was not noticed"), err)
		}
		fmt.Printf("the planted defect was noticed: %.400s\n", err)
		return nil
	})
}
