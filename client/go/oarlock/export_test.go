package oarlock

// ClaimCount returns the size of the session's table of claims.
func (c *Client) ClaimCount() int {
	s := c.session.Load()
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.claims.byNumber)
}

// KnowsOfGrant reports whether the table has a claim that is granted.
func (c *Client) KnowsOfGrant() bool {
	s := c.session.Load()
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, claim := range s.claims.byNumber {
		if claim.state == claimGranted {
			return true
		}
	}
	return false
}
