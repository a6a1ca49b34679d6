package listener

import "context"

// ConnContext returns a context that is canceled when the connection of the call ctx is closed. All calls on one connection
// get the same value.
func ConnContext(ctx context.Context) context.Context { return infoOf(ctx).client.ctx }
