package budget

// An account sums up the transfers of one caller. Accounts are opened only while transfers compete, so they cost
// nothing as long as the budget suffices. The budget's lock guards them, and is held by all functions of this file.
type account struct {
	caller    string
	transfers int
	demand    int64 // what the transfers hold or wait for, as of the last sumDemands
}

// sumDemands brings the accounts up to date.
func (b *Budget) sumDemands() {
	for _, a := range b.accounts {
		a.demand = 0
	}
	for element := b.transfers.Front(); element != nil; element = element.Next() {
		t := element.Value.(*Transfer)
		if demand := t.reserved + t.requested; demand > 0 {
			b.accountOf(t).demand += demand
		}
	}
}

func (b *Budget) accountOf(t *Transfer) *account {
	if t.account != nil {
		return t.account
	}

	if b.accounts == nil {
		b.accounts = map[string]*account{}
	}
	if b.accounts[t.caller] == nil {
		b.accounts[t.caller] = &account{caller: t.caller}
	}
	t.account = b.accounts[t.caller]
	t.account.transfers++
	return t.account
}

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
