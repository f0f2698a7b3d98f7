package cron

import _ "narad/internal/testutil/testsize" // fixes rapid's seed
