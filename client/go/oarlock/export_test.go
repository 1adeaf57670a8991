package oarlock

// ClaimCount returns the size of the session's table of claims.
func (c *Client) ClaimCount() int {
	s := c.session.Load()
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.claims.byNumber)
}

// WaitingCount returns the number of claims that wait in a queue.
func (c *Client) WaitingCount() int {
	s := c.session.Load()
	s.mu.Lock()
	defer s.mu.Unlock()
	count := 0
	for _, claim := range s.claims.byNumber {
		if claim.state == claimWaiting {
			count++
		}
	}
	return count
}

// ExpireSession ends the session, first at the cluster.
func (c *Client) ExpireSession() {
	s := c.session.Load()
	s.closeAtCluster()
	s.end(CauseExpired)
}
