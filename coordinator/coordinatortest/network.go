package coordinatortest

// Direction says which messages CutOff stops.
type Direction uint8

const (
	// Both stops all messages.
	Both Direction = iota
	// Sending stops what the named coordinator or program sends. It still receives.
	Sending
	// Receiving stops what it would receive. The others still hear from it.
	Receiving
)

// CutOff disconnects a coordinator or a program from the coordinators until Heal. Programs still
// reach each other, and a coordinator that is cut off. name is a coordinator's name, or a node ID
// from ClusterConfig. Network has faults between two of them.
func (g *Group) CutOff(name string, stopped Direction) {
	for _, id := range g.IDs {
		if id == name {
			continue
		}
		if stopped != Receiving {
			g.Network.Cut(name, id)
		}
		if stopped != Sending {
			g.Network.Cut(id, name)
		}
	}
}

// Pause makes a coordinator or a program look like a stopped process until Heal: it stays connected,
// and answers nothing. Its own timers go on, so it notices the silence of the others. HTTP requests
// are not affected, because they do not use Network.
func (g *Group) Pause(name string) { g.Network.Pause(name) }

// Heal ends all faults of the network. Delayed messages arrive.
func (g *Group) Heal() {
	g.Network.HealAll()
	g.Network.ResumeAll()
}
