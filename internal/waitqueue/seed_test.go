package waitqueue

import _ "narad/internal/testsize" // fixes rapid's seed
