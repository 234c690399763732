package budget

const (
	// unknownCaller stands for all clients that a server cannot tell apart.
	unknownCaller = ""
	// heldPerSpare is how many units a caller may hold for each one that remains free: see Budget.KeepsSpare.
	heldPerSpare = 7
)

// An account sums up the transfers of one caller. Accounts are opened only while transfers compete, so they cost
// nothing as long as the budget suffices. The budget's lock guards them, and is held by all functions of this file.
type account struct {
	caller    string
	transfers int
	demand    int64 // what the transfers hold or wait for, as of the last sumDemands
	held      int64 // the part of demand that has been granted
}

// sumDemands brings the accounts up to date.
func (b *Budget) sumDemands() {
	for _, a := range b.accounts {
		a.demand = 0
		a.held = 0
	}
	for element := b.transfers.Front(); element != nil; element = element.Next() {
		t := element.Value.(*Transfer)
		if demand := t.reserved + t.requested; demand > 0 {
			b.joinAccount(t)
			t.account.demand += demand
			t.account.held += t.reserved
		}
	}
}

// joinAccount adds a transfer to the account of its caller, which it opens if necessary.
func (b *Budget) joinAccount(t *Transfer) {
	if t.account != nil {
		return
	}

	if b.accounts == nil {
		b.accounts = map[string]*account{}
	}
	if b.accounts[t.caller] == nil {
		b.accounts[t.caller] = &account{caller: t.caller}
	}
	t.account = b.accounts[t.caller]
	t.account.transfers++
}

// leaveAccount undoes joinAccount, and closes the account after its last transfer.
func (b *Budget) leaveAccount(t *Transfer) {
	if t.account == nil {
		return
	}

	t.account.transfers--
	if t.account.transfers == 0 {
		delete(b.accounts, t.account.caller)
	}
	t.account = nil
}

// isWithinShare reports whether a waiting transfer's caller asks for no more than its equal share. A caller's only
// transfer always qualifies, however large it is.
func (b *Budget) isWithinShare(t *Transfer) bool {
	return t.account.transfers == 1 || t.account.demand <= b.size/int64(len(b.accounts))
}

// wouldTakeSpare reports whether a waiting transfer asks for units that are kept for other callers.
func (b *Budget) wouldTakeSpare(t *Transfer) bool {
	if !b.KeepsSpare || t.caller == unknownCaller || t.account.held == 0 {
		return false
	}
	remaining := b.size - b.used - t.requested
	return t.account.held+t.requested > heldPerSpare*remaining
}
