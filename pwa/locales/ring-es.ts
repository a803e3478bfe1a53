// Spanish messages of the ring of shards.

import type { ringEn } from './ring-en.ts'

export const ringEs: typeof ringEn = {
  title: 'Particiones',
  drawing: 'El anillo de ranuras, con un color por partición. La tabla da las mismas cifras.',
  slotCount: (n) => `${n} ranuras`,
  shard: 'Partición',
  leader: 'Líder',
  noLeader: 'Sin líder',
  slots: 'Ranuras',
  peers: 'Pares',
  load: 'Anuncios/s',
  phases: {
    STANDBY: 'en espera',
    ACTIVE: 'activa',
    DRAINING: 'vaciándose',
    RETIRING: 'retirándose',
    REMOVED: 'eliminada',
  },
  idle: 'No se está moviendo ninguna ranura.',
  moving: 'Se están moviendo ranuras. El anillo exterior muestra su destino.',
  paused: (reason) => `El reequilibrio está en pausa: ${reason}`,
  move: (n, from, to) =>
    `De la partición ${from} a la ${to}: ${n === 1 ? 'queda 1 ranura' : `quedan ${n} ranuras`}`,
}
