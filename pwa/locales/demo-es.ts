// Spanish messages of the demo's controls.

import type { demoEn } from './demo-en.ts'

function subject(name: string, wasLeader: boolean): string {
  return wasLeader ? `La réplica líder, ${name},` : `La réplica ${name}`
}

export const demoEs: typeof demoEn = {
  title: 'Demostración',
  lost: 'No hay conexión con la demostración. Si la has detenido, ejecútala de nuevo y abre su nuevo enlace.',
  target: 'Réplica para el fallo',
  leader: 'Líder',
  theLeader: 'al líder',
  cause: { kill: 'Matar', partition: 'Aislar', freeze: 'Congelar' },
  recover: {
    kill: (name) => `Iniciar ${name}`,
    partition: (name) => `Reconectar ${name}`,
    freeze: (name) => `Reanudar ${name}`,
  },
  invitation: 'Tres réplicas acuerdan cada alta antes de responder. Mata al líder y comprueba qué se pierde.',
  happened: {
    kill: (name, wasLeader) => `${subject(name, wasLeader)} fue terminada.`,
    partition: (name, wasLeader) => `${subject(name, wasLeader)} fue aislada de las demás.`,
    freeze: (name, wasLeader) => `${subject(name, wasLeader)} fue congelada.`,
    exit: (name, wasLeader) => `${subject(name, wasLeader)} se ha detenido.`,
  },
  waiting: 'Las altas están esperando.',
  noQuorum: 'No hay cuórum, así que no se confirma ningún alta hasta que funcione una segunda réplica.',
  nothingLost: 'No se perdió ningún par confirmado.',
  peersLost: (count) => `Pares confirmados que el líder no muestra: ${count}.`,
  catchingUp: (name) => `La réplica ${name} se está poniendo al día.`,
  caughtUp: (name, time, entries) =>
    `La réplica ${name} se puso al día en ${time}, con ${entries} ${entries === 1 ? 'entrada pendiente' : 'entradas pendientes'} del registro.`,
  pause: 'Pausa de las altas',
  leaderAfter: 'Líder después',
  peersBefore: 'Pares confirmados antes',
  peersAfter: 'Los mismos pares después',
  generated: (count) =>
    `${count} pares son generados y aparecen como «Skep load generator». Los agentes intercambian un archivo real.`,
  multicast: 'Los sidecars de multidifusión responden.',
  noMulticast: 'La multidifusión no funciona en esta máquina, así que no se usan los sidecars.',
}
