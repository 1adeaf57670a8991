package oarlock

// ClaimCount returns the size of the session's table of claims.
func (c *Client) ClaimCount() int {
	s := c.session.Load()
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.claims.byNumber)
}
