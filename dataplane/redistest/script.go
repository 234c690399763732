package redistest

import (
	"errors"
	"fmt"
	"strings"
)

// Step is a line of a script, such as `SET k "" -> +OK`.
type Step struct {
	Command []string // the words before the arrow; "" stands for an empty one
	Want    string   // a reply as Reply.String returns it; a trailing ... makes it a prefix
}

// ParseScript returns the steps of a script. It skips empty lines, and those that begin with #.
func ParseScript(script string) (steps []Step) {
	for line := range strings.Lines(script) {
		if line = strings.TrimSpace(line); line == "" || line[0] == '#' {
			continue
		}
		command, want, _ := strings.Cut(line, " -> ")
		step := Step{Want: strings.TrimSpace(want)}
		for word := range strings.FieldsSeq(command) {
			step.Command = append(step.Command, strings.ReplaceAll(word, `""`, ""))
		}
		steps = append(steps, step)
	}
	return steps
}

// Check returns an error unless a reply is the one that the step wants.
func (s Step) Check(r Reply) error {
	prefix, wantsPrefix := strings.CutSuffix(s.Want, "...")
	if got := r.String(); got == s.Want || (wantsPrefix && strings.HasPrefix(got, prefix)) {
		return nil
	}
	return fmt.Errorf("%.200s: got %.300s, want %.300s", strings.Join(s.Command, " "), r, s.Want)
}

// Run sends the commands of a script one by one. The error lists all replies that differ.
func (c *Conn) Run(script string) (err error) {
	for _, step := range ParseScript(script) {
		err = errors.Join(err, c.runTogether(step))
	}
	return err
}

// RunPipeline is like Run, but sends all commands at once.
func (c *Conn) RunPipeline(script string) error { return c.runTogether(ParseScript(script)...) }

// runTogether sends the commands of the steps as one pipeline, and then checks their replies.
func (c *Conn) runTogether(steps ...Step) (all error) {
	for _, step := range steps {
		c.Send(step.Command...)
	}
	for _, step := range steps {
		reply, err := c.Receive()
		if err != nil {
			return errors.Join(all, fmt.Errorf("%.200s: %w", strings.Join(step.Command, " "), err))
		}
		all = errors.Join(all, step.Check(reply))
	}
	return all
}
