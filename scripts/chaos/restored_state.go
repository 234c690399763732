package main

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/scripts/internal/history"
	"github.com/holdfast-io/holdfast/scripts/internal/ledger"
	"github.com/holdfast-io/holdfast/scripts/internal/workload"
)

const (
	// clockTolerance covers the rounding of a point's time, and the error of the cluster time.
	clockTolerance = 50 * time.Millisecond
	// maxStampDelay is how much older than its time a point may be.
	maxStampDelay = time.Second
	// retryPeriod is how old a request may be to be retried. Idempotency records last for 10 minutes.
	retryPeriod = 5 * time.Minute
	// retriesOfEachKind is how many recent transfers, older transfers and numbers are retried in a state.
	retriesOfEachKind = 16
)

// restoredState contains the keys of a restored point or of a promoted standby.
type restoredState struct {
	name    string
	claimed time.Time // the point in time that the command printed
	isFinal bool      // the state must include everything that the source has ever acknowledged

	page     history.Page // all keys but those of the ledger
	accounts ledger.State
	number   int64 // the highest number of the numberClient
}

// read lists the keys below a prefix. Their TTLs have run since the given time, which is about that of the point.
func (s *restoredState) read(ctx context.Context, from *client.Client, prefix string, since time.Time) (err error) {
	s.page = history.Page{IsRestored: true}
	s.accounts = ledger.State{}
	var numbers []int64
	for listed, err := range from.List(ctx, prefix, client.WithValues(), client.PerKey()) {
		if err != nil {
			return fmt.Errorf("list %s: %w", s.name, err)
		}
		item := history.Item{Key: listed.Key[len(prefix):], Value: workload.Unpad(string(listed.Value)), HasValue: true}
		if listed.HasTTL {
			item.TTL = max(listed.ExpiresIn, time.Millisecond)
		}

		number, _ := strconv.ParseInt(item.Value, 10, 64) // a malformed number counts as 0, and fails the checks
		if strings.HasPrefix(item.Key, numberPrefix) {
			numbers = append(numbers, number)
		}
		if strings.HasPrefix(item.Key, ledger.Prefix) {
			s.accounts[item.Key] = number
		} else {
			s.page.Items = append(s.page.Items, item)
		}
	}

	s.page.Age = time.Since(since)
	s.number, err = highestNumber(s.name, numbers)
	return err
}

// checkRetries sends requests of the source's clients to the cluster from which the state was read. Whether or not the
// state includes a request, it must have been applied exactly once afterwards.
func (t *continuousTest) checkRetries(ctx context.Context, via *client.Client, s *restoredState) error {
	// The transfers around the point matter most, because some of them were between two steps of their commit.
	transfers := t.ledger.Retryable(time.Now().Add(-retryPeriod), s.claimed.Add(clockTolerance))
	older := transfers[:max(0, len(transfers)-retriesOfEachKind)]
	t.random.Shuffle(len(older), func(i, j int) { older[i], older[j] = older[j], older[i] })
	for _, transfer := range transfers[max(0, len(older)-retriesOfEachKind):] {
		if err := workload.SendTransfer(ctx, via, transfer); err != nil {
			return fmt.Errorf("%s: retry %v: %w", s.name, transfer, err)
		}
		receipts, err := readNumber(ctx, via, transfer.Receipt.Key)
		if err != nil {
			return err
		}
		if count := transfer.Receipt.Count(ledger.State{transfer.Receipt.Key: receipts}); count != 1 {
			return violation("%s: after a retry, %v is applied %d times", s.name, transfer, count)
		}
		t.retries++
	}

	// Each of these numbers was overwritten by the next round, so a second write would bring it back.
	for current := s.number; current > max(numberKeys, s.number-retriesOfEachKind); current-- {
		if _, err := t.numbers.put(ctx, via, current-numberKeys); err != nil {
			return fmt.Errorf("%s: retry a number: %w", s.name, err)
		}
		got, err := readNumber(ctx, via, t.numbers.keyOf(current))
		if err != nil {
			return err
		}
		if got != current {
			return violation("%s: a retry has replaced the number %d with %d", s.name, current, got)
		}
		t.retries++
	}
	return nil
}

func readNumber(ctx context.Context, via *client.Client, key string) (int64, error) {
	value, err := via.Get(ctx, key)
	if err != nil {
		return 0, err
	}
	return strconv.ParseInt(string(value.Data), 10, 64)
}

// recordStates audits the accounts of each state, and adds its other keys to the history, as a list that took place at
// the state's point in time. All clients must have stopped.
func (t *continuousTest) recordStates() error {
	end := time.Since(t.start)
	isOtherClient := func(o history.Operation) bool { return o.Client != numberWriter }
	writes := slices.DeleteFunc(t.history.Operations(), isOtherClient)

	for _, s := range t.states {
		from, to, err := s.locate(writes, t.start, end)
		if err != nil {
			return err
		}
		if err := t.ledger.AuditBetween(s.accounts, t.start.Add(from), t.start.Add(to)); err != nil {
			return violation("%s: %v", s.name, err)
		}

		t.history.Add(history.Operation{
			Client:  finalClient,
			Node:    s.name,
			Kind:    history.List,
			Page:    &s.page,
			Call:    from,
			Return:  to,
			Outcome: history.Applied,
		})
	}
	return nil
}

// locate returns the period of a run in which the source must have had this state. It lies between the writes of the
// state's highest number and of the next one, and it must agree with the time that the command has printed.
func (s *restoredState) locate(
	writes []history.Operation, start time.Time, end time.Duration,
) (from, to time.Duration, _ error) {
	if s.number > int64(len(writes)) {
		return 0, 0, violation("%s has the number %d, which was never written", s.name, s.number)
	}
	from, to = writes[s.number-1].Call, end
	if later := writes[s.number:]; len(later) > 0 && later[0].Outcome == history.Applied {
		to = later[0].Return
	}

	claimed := s.claimed.Sub(start)
	switch {
	case s.isFinal && to < end:
		return 0, 0, violation("%s lacks the number %d, which was acknowledged at %v", s.name, s.number+1, to)
	case s.isFinal:
		return end, end, nil
	case claimed+clockTolerance < from || claimed-maxStampDelay > to:
		return 0, 0, violation("%s claims to be from %v, but its numbers are from %v to %v", s.name, claimed, from, to)
	}
	return max(from, claimed-maxStampDelay), min(to, claimed+clockTolerance), nil
}
