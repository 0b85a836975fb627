services:
  task:
    command: run
