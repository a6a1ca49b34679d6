# The keys with which the tutorial's cluster starts.
/config/greeting: hello
