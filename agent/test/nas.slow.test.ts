// Runs the cases of a library on a NAS on the local file system.

import { testNasCases } from './nas/all.ts'

testNasCases()
