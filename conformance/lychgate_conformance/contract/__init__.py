"""What a backend must do, in three parts that Jepsen calls the generator, client and model.

Scenarios say what to do, a client makes the requests, and a model judges their history::

    backend                 scenarios                in `clients`        model
    a task store            task_scenarios           TaskClient          tasks
    a store that claims     claim_scenarios          ClaimClient         claims
    a plain queue           plain_queue_scenarios    PlainQueueClient    plain_queue
    a queue with leases     delivery_scenarios       DeliveryClient      delivery

    profiles            the choice of a row, by the `capabilities` that a backend declares
    flow                how a task is added and finished in each sort of task store
    file_scenarios      the scenarios that all those sorts get for one rule each
    workloads           the endless calls with which they grow until they compact
    swarm               random histories, each with its own mix of the actions in `swarm_histories`
    continuation        the calls with which a worker goes on after a kill or an error
    scenario            the language in which a test is one line of text
    linearizability     the check of a history, and what it needs from a model
    variants, values    the arguments that a scenario leaves open, or only names
    own_ids             the task that a key stands for, in a store that chooses its ids
    records             the difference between what a read has shown and what it may show
"""
